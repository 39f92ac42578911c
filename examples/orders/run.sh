#!/bin/sh
# Run the example on three nodes, with gunicorn, the outbox and a worker: `make orders`. Arguments go to `wampha dev`.
set -e
cd "$(dirname "$0")"
secret() { od -An -N16 -tx1 /dev/urandom | tr -d ' '; }
export BACKEND_TICKET="$(secret)" DJANGO_SECRET_KEY="$(secret)" DJANGO_SETTINGS_MODULE=shop.settings
export SHOP_DATABASE="${SHOP_DATABASE:-$(mktemp -d)/db.sqlite3}"  # empty, like the nodes of `wampha dev`
export PYTHONPATH="$PWD/../../clients/python/src"
export PATH="$(cd ../.. && pwd)/.venv-frameworks/bin:$PATH"
address="127.0.0.1:${SHOP_PORT:-8000}"

python manage.py migrate --verbosity 0
echo "Open http://$address/ in two tabs." >&2
exec ../../.venv/bin/wampha dev config.yaml "$@" \
  --run "python -m gunicorn --bind $address --preload --workers 2 --threads 4 --no-control-socket shop.wsgi" \
  --run "python manage.py outbox" \
  --run "python manage.py worker"
