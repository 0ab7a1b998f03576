/** The server's configuration: the cluster-wide keys, and one member's own. */
import type { JSX } from "preact";

import { Page } from "../components/basics";
import { InlineEditor } from "../components/editor";
import { apiUrl } from "../data/api";
import { interruptedLink, navigate } from "../data/route";
import { isClustered, members, server } from "../data/session";
import { useStore } from "../data/store";
import type { UpdateServerRequest } from "../data/types";

export function SettingsScreen({ member }: { member?: string }): JSX.Element {
  const target = isClustered() ? (member ?? server.value?.environment?.server_name) : "";
  const all = useStore(members);
  useStore(interruptedLink); // resets the choice if an unsaved edit prevents the change
  return (
    <Page
      title="Settings"
      actions={
        isClustered() && (
          <select
            aria-label="Member"
            value={target}
            onInput={(event) => navigate("settings", event.currentTarget.value)}
          >
            {all.map(({ server_name: name }) => (
              <option key={name} value={name}>
                Per-member keys of {name}
              </option>
            ))}
          </select>
        )
      }
    >
      <InlineEditor<UpdateServerRequest>
        key={target}
        title="Server configuration"
        url={apiUrl("", { target })}
        entity="server"
        fields={["config"]}
      />
    </Page>
  );
}
