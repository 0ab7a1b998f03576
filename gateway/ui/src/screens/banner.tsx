/** The line above every screen that reports an outage, offline members and incidents. */
import type { JSX } from "preact";

import { Notice } from "../components/basics";
import { viewsServer } from "../data/roles";
import { link } from "../data/route";
import { continuationLink, isDown, isOwnMemberDown, members, otherMembers } from "../data/session";
import { useOutage, useStatus } from "../data/status";
import { useStore } from "../data/store";
import { isAboutMember } from "./overview/incidents";

function Outage({ reason, withDetails }: { reason: string; withDetails: boolean }): JSX.Element {
  const status = useStatus();
  const silent = status?.members.filter(({ state }) => state === "silent").map(({ name }) => name) ?? [];
  const details = [
    silent.length > 0 && `No answer from: ${silent.join(", ")}.`,
    ...(status?.outage ?? []).map(({ text }) => text),
    "The values below are the last known ones, and may be wrong by now.",
  ];
  return (
    <Notice>
      <span>{[reason, ...(withDetails ? details : [])].filter(Boolean).join("\n")}</span>
      {withDetails && status && viewsServer() && (
        <a class="nowrap" href={link("overview")}>
          Show what to do
        </a>
      )}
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

export function Banner({ screen }: { screen: string }): JSX.Element | null {
  const withIncidents = !["Overview", "Warnings"].includes(screen);
  const reason = useOutage();
  const status = useStatus();
  const offline = useStore(members)
    .filter(isDown)
    .map((member) => member.server_name);
  if (reason) {
    return <Outage reason={reason} withDetails={screen !== "Overview"} />;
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
