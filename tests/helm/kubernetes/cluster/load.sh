#!/bin/bash
# Load an image archive into every running node. A node keeps it through a power failure.
#
#   load.sh ARCHIVE
set -euo pipefail
. "$(dirname "$0")/common.sh"
for node in $(running_nodes); do load "$node" "$1"; done
