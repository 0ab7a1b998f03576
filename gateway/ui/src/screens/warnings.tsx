/** The list of single conditions, with their fixes. The overview groups them into incidents. */
import type { JSX } from "preact";

import { Advice, ManualLink } from "../components/advice";
import { Card, Page, ResourceTable, Status } from "../components/basics";
import { Action } from "../components/feedback";
import { apiUrl, change, segments } from "../data/api";
import { runBatch } from "../data/batch";
import { formatSource, formatUtc } from "../data/format";
import { type Resource, useResource } from "../data/resource";
import { viewsServer } from "../data/roles";
import { link, linkToObject } from "../data/route";
import type { Instance, UpdateWarningRequest, Warning } from "../data/types";
import { Remedies } from "./remedies/remedies";

const POLL_MS = 5000;
/** This screen is their result, or has its own button for them. */
const OWN_COMMANDS = ["doctor --acknowledge", "warning list"];
const SEVERITIES = ["high", "moderate", "low"];
const OPEN_WARNINGS = apiUrl("/warnings", { recursion: 1, details: "true", filter: "status ne resolved" });

function bySeverity<T extends { severity: string }>(list: T[]): T[] {
  return [...list].sort((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity));
}

/** The warnings that are not resolved, the most severe first. */
function useWarnings(): Resource<Warning[]> {
  const { value, error } = useResource<Warning[]>(OPEN_WARNINGS, /^warning-/, POLL_MS);
  return { value: value && bySeverity(value), error };
}

/** Whether the instance is reported because it should run. A stop then ends the report. */
export function useShouldRun(instance?: Instance): boolean {
  const wanted = instance?.status === "Stopped" && viewsServer();
  const { value = [] } = useResource<Warning[]>(wanted ? OPEN_WARNINGS : "", /^(warning|instance)-/, POLL_MS);
  const own = instance && link("instances", instance.project, instance.name);
  return value.some(({ type, entity_url: url }) => type.includes("should run") && linkToObject(url) === own);
}

function acknowledge(uuid: string): Promise<unknown> {
  return change<UpdateWarningRequest>("PUT", apiUrl(segments`/warnings/${uuid}`), { status: "acknowledged" });
}

export function WarningsScreen(): JSX.Element {
  return (
    <Page title="Warnings">
      <Card title="Open warnings">
        <ResourceTable
          from={useWarnings()}
          empty={["No warnings", "Nothing needs attention."]}
          columns={[
            [
              "Warning",
              (warning) => (
                <div class="conditions">
                  <strong>{warning.type}</strong>
                  <div>
                    {warning.last_message}
                    <small>
                      <Advice text={warning.fix} /> <ManualLink to={warning.manual} />
                    </small>
                  </div>
                </div>
              ),
            ],
            ["Severity", (warning) => <Status text={warning.severity} />],
            ["Object", (warning) => formatSource(warning.entity_url)],
            ["Member", (warning) => warning.location],
            ["Last seen", (warning) => formatUtc(warning.last_seen_at)],
          ]}
          bulk={{
            nameOf: ({ type }) => type,
            actions: (selected) => (
              <Action
                run={() =>
                  runBatch(
                    selected,
                    ({ type }) => type,
                    ({ uuid }) => acknowledge(uuid),
                  )
                }
              >
                Acknowledge selected
              </Action>
            ),
          }}
          actions={(warning) => (
            <>
              <Remedies
                actions={warning.actions?.filter(({ command }) => !OWN_COMMANDS.includes(command))}
                advice={warning.fix ?? ""}
              />
              <Action disabled={warning.status !== "new"} run={() => acknowledge(warning.uuid)}>
                {warning.status === "new" ? "Acknowledge" : "Acknowledged"}
              </Action>
            </>
          )}
        />
      </Card>
    </Page>
  );
}
