#!/bin/sh
# Install the Debian packages that tests need: tools/debian_packages.sh [--check] GROUP...
# With --check, only say what is missing. The exit status is 1 if something is missing at the end.
set -eu

has() { for program; do PATH=$PATH:/usr/sbin command -v "$program" >/dev/null || return 1; done; }

# Set `packages` and `tests` for a group. Succeed if its programs are installed.
describe() {
    case $1 in
    chaos)
        packages="iproute2 nftables faketime" tests="tests of faults"
        has ip nft faketime ;;
    containers)
        packages="podman runc conmon netavark aardvark-dns iptables nftables iproute2 mmdebstrap binutils"
        packages="$packages haproxy nginx apache2-bin caddy stunnel4 varnish" tests="tests of containers and proxies"
        has podman runc conmon iptables mmdebstrap strip haproxy nginx apache2 caddy stunnel4 varnishd &&
            [ -e /usr/lib/podman/aardvark-dns ] ;;
    browser)
        packages="chromium-headless-shell fonts-dejavu-core" tests="tests in a browser"
        has chromium-headless-shell || has chromium ;;
    full-browsers)
        packages="chromium firefox-esr" tests="tests of hidden tabs"
        has chromium firefox-esr ;;
    systemd)
        packages="systemd" tests="the test of the systemd unit"
        has systemd-analyze ;;
    mosquitto-clients)
        packages="mosquitto-clients" tests="tests with Mosquitto's clients"
        has mosquitto_sub ;;
    postgresql)
        packages="postgresql" tests="the test with Buildbot"
        has /usr/lib/postgresql/*/bin/initdb ;;
    brokers)
        packages="nats-server mosquitto" tests="comparisons with other brokers"
        has nats-server mosquitto ;;
    *)
        echo "$0: there is no group named $1" >&2
        exit 2 ;;
    esac
}

# Name the groups that are missing, and collect their packages in `wanted`.
find_missing() {
    wanted=
    for group; do
        describe "$group" && continue
        echo "wampha: missing for $tests: $packages"
        wanted="$wanted $packages"
    done
}

installs=yes
if [ "${1-}" = --check ]; then installs= && shift; fi
find_missing "$@"
if [ -n "$wanted" ] && [ -n "$installs" ] && [ "$(id -u)" = 0 ] && has apt-get; then
    echo "wampha: installing these system packages"
    apt-get update -qq
    # shellcheck disable=SC2086 # one argument for each package
    apt-get install -y -qq --no-install-recommends $wanted >/dev/null
    find_missing "$@"
fi
if [ -n "$wanted" ]; then
    echo "wampha: on Debian, as root, run: apt-get install --no-install-recommends$wanted" >&2
    exit 1
fi
