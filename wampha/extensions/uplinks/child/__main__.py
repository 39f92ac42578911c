"""Run one uplink: `python -m wampha.extensions.uplinks.child`."""

from wampha.extensions.uplinks.child.library import use_own_library

if __name__ == "__main__":
    use_own_library()
    from wampha.extensions.uplinks.child.process import main

    main()
