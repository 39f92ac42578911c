"""Read the limits of the production checklist from its page.

They are part of each run's input. So all commits get today's values, and no cached run with other values is used.
"""

from __future__ import annotations

import re

import yaml

from tests.simulation.applications.model.changes import Changes
from tests.support import releases

PAGE = releases.ROOT / "docs" / "operate" / "production.md"


def read_limits() -> Changes:
    """Return the limits of the node and of the role `user`, and the settings of the procedures that users call."""
    example = "".join(re.findall(r"^```yaml\n(.*?)^```$", PAGE.read_text(), flags=re.MULTILINE | re.DOTALL))
    file = yaml.safe_load(example)
    (realm,) = file["realms"]
    (user,) = (role for role in realm["roles"] if role["name"] == "user")
    (api,) = (entry for entry in realm["procedures"] if entry["uri"] == "api.*")
    work = api | {"uri": "app.work", "match": "prefix"}
    return Changes(limits=file["limits"], user_role={"limits": user["limits"]}, realm={"procedures": [work]})
