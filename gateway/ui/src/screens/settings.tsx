/** The server's configuration: the cluster-wide keys, and one member's own. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Page } from "../components/basics";
import { InlineEditor } from "../components/editor";
import { apiUrl } from "../data/api";
import { isClustered, members, server } from "../data/session";
import { useStore } from "../data/store";

export function SettingsScreen(): JSX.Element {
  const [target, setTarget] = useState(isClustered() ? server.value?.environment.server_name : "");
  const all = useStore(members);
  return (
    <Page title="Settings">
      <InlineEditor
        key={target}
        title="Server configuration"
        url={apiUrl("", { target })}
        entity="server"
        fields={["config"]}
      >
        {isClustered() && (
          <select aria-label="Member" value={target} onInput={(event) => setTarget(event.currentTarget.value)}>
            {all.map(({ server_name: name }) => (
              <option key={name} value={name}>
                Per-member keys of {name}
              </option>
            ))}
          </select>
        )}
      </InlineEditor>
    </Page>
  );
}
