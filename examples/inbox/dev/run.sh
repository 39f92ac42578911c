#!/bin/sh
# Run the example on three nodes, with its provider, backend and page: `make inbox`. Arguments go to `wampha dev`.
cd "$(dirname "$0")/.." || exit
secret() { od -An -N16 -tx1 /dev/urandom | tr -d ' '; }
root="$(cd ../.. && pwd)"  # Python warns if its own path has ".."
export BACKEND_TICKET="$(secret)" API_KEY="$(secret)"

echo "Open http://127.0.0.1:5173/ in two tabs, and log in with two addresses. To announce something:"
echo "  curl -X PUT -H 'X-API-Key: $API_KEY' -H 'Content-Type: application/json' -d '{\"text\": \"Hello\"}' 127.0.0.1:8000/announcement"
exec ../../.venv/bin/wampha dev config.yaml "$@" \
  --run "\"$root/.venv/bin/python\" dev/provider.py --port 8090 --page http://127.0.0.1:5173 --token-s ${TOKEN_S:-60}" \
  --run "\"$root/.venv-inbox/bin/python\" -m uvicorn backend:app --host 127.0.0.1 --port 8000 --no-access-log" \
  --run "node node_modules/vite/bin/vite.js"
