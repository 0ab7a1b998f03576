/** The line above every screen that reports an outage, offline members and incidents. */
import type { JSX } from "preact";

import { Notice } from "../components/basics";
import { link } from "../data/route";
import { continuationLink, isDown, isOwnMemberDown, members, otherMembers, outage } from "../data/session";
import { useStatus } from "../data/status";
import { useStore } from "../data/store";
import { isAboutMember } from "./overview/incidents";

function Outage({ reason }: { reason: string }): JSX.Element {
  return (
    <Notice>
      <span>{reason}</span>
      {isOwnMemberDown(reason) && (
        <span class="actions">
          {otherMembers.value.map(([name, origin]) => (
            <a key={name} href={continuationLink(origin)}>
              Continue on {name}
            </a>
          ))}
        </span>
      )}
    </Notice>
  );
}

export function Banner({ withIncidents }: { withIncidents: boolean }): JSX.Element | null {
  const reason = useStore(outage);
  const status = useStatus();
  const offline = useStore(members)
    .filter(isDown)
    .map((member) => member.server_name);
  if (reason) {
    return <Outage reason={reason} />;
  }
  const urgent = (status?.incidents ?? []).filter(
    ({ acknowledged, severity }) => withIncidents && !acknowledged && severity !== "low",
  );
  const titles = urgent.filter((one) => !offline.some((name) => isAboutMember(one, name))).map(({ title }) => title);
  const text = [offline.length > 0 && `Offline: ${offline.join(", ")}`, ...new Set(titles)].filter(Boolean).join(". ");
  return !text ? null : (
    <Notice tone={urgent.some(({ severity }) => severity === "high") ? "bad" : "warn"}>
      <span class="one-line">{text}.</span>
      <a class="nowrap" href={link(urgent.length > 0 ? "overview" : "cluster")}>
        {urgent.length === 0 && "Show members"}
        {urgent.length === 1 && "Show the incident"}
        {urgent.length > 1 && `Show ${urgent.length} incidents`}
      </a>
    </Notice>
  );
}
