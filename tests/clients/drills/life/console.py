"""The web console as its pages call it."""

import http.client
import json
import uuid
from typing import Any

from drills.life.desk import NotNow
from drills.life.patience import Patience
from drills.life.site import Said, Site

NO_ANSWER = -1


class Console:
    """The administrator's session at one broker. Raises `NotNow` if that broker gives none."""

    def __init__(self, site: Site, broker: int) -> None:
        self.site, self.broker = site, broker
        self.headers = {"Content-Type": "application/json"}
        is_login = site.plan.has_logins
        answer = self.look("login", user="admin", password="admin") if is_login else self.look("session")
        self.headers["X-Console-Token"] = answer["token"]

    def ask(self, name: str, fields: dict[str, Any], change: str = "", seconds: float = 0) -> Said:
        """Makes a call. Calls with the same `change` are presses of one button."""
        self.site.journal.write("asks", f"console {self.broker}: {name} {json.dumps(fields)}")
        port = self.site.consoles[self.broker]
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=seconds or Patience.brief())
        headers = self.headers | {"X-Console-Change": change or str(uuid.uuid4())}
        try:
            connection.request("POST", f"/api/{name}", json.dumps(fields), headers)
            response = connection.getresponse()
            said = Said(0 if response.status == 200 else response.status, response.read().decode())
            if cookie := response.getheader("Set-Cookie"):
                self.headers["Cookie"] = cookie.split(";")[0]
        except (OSError, http.client.HTTPException) as error:
            said = Said(NO_ANSWER, repr(error))
        finally:
            connection.close()
        self.site.journal.write(f"console:{name} exits with {said.code}", said.text[:500])
        return said

    def look(self, call: str, /, **fields: object) -> Any:
        """The answer to a call that changes nothing."""
        if not (said := self.ask(call, fields)).is_done:
            raise NotNow
        return json.loads(said.text)
