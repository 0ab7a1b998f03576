/** The conditions that need attention, with their fixes: a banner above every screen, and the whole list. */
import type { JSX } from "preact";

import { Card, Notice, Page, ResourceTable, Status } from "../components/basics";
import { Action } from "../components/feedback";
import { apiUrl, change, segments } from "../data/api";
import { formatSource, formatTime, withLocalTimes } from "../data/format";
import { type Resource, useResource } from "../data/resource";
import { viewsServer } from "../data/roles";
import { link, linkToObject } from "../data/route";
import { outage } from "../data/session";
import { useStore } from "../data/store";
import type { Instance, UpdateWarningRequest, Warning } from "../data/types";
import { Remedies } from "./remedies";

const POLL_MS = 5000;
const BANNER_WARNINGS_MAX = 3;
const SEVERITIES = ["high", "moderate", "low"];
const OPEN_WARNINGS = apiUrl("/warnings", { recursion: 1, details: "true", filter: "status ne resolved" });

export function bySeverity<T extends { severity: string }>(list: T[]): T[] {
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

/** A fix names its commands in quotation marks. */
export function Fix({ text = "" }: { text?: string }): JSX.Element {
  return <>{text.split('"').map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part))}</>;
}

export function WarningsBanner(): JSX.Element | null {
  const urgent = useWarnings().value?.filter(({ status, severity }) => status === "new" && severity !== "low") ?? [];
  // During an outage the list is outdated, and another banner explains why.
  if (useStore(outage) || urgent.length === 0) {
    return null;
  }
  return (
    <Notice tone={urgent[0]?.severity === "high" ? "bad" : "warn"}>
      <div class="conditions">
        {urgent.slice(0, BANNER_WARNINGS_MAX).map(({ uuid, location, description, last_message, fix }) => (
          <div key={uuid}>
            {location && <strong>{location}: </strong>}
            {withLocalTimes(description || last_message)}
            <small>
              <Fix text={fix} />
            </small>
          </div>
        ))}
      </div>
      <a href={link("warnings")}>{urgent.length === 1 ? "Show the warning" : `Show the ${urgent.length} warnings`}</a>
    </Notice>
  );
}

function acknowledge({ uuid }: Warning): Promise<unknown> {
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
                    {withLocalTimes(warning.last_message)}
                    <small>
                      <Fix text={warning.fix} />
                    </small>
                  </div>
                </div>
              ),
            ],
            ["Severity", (warning) => <Status text={warning.severity} />],
            ["Object", (warning) => formatSource(warning.entity_url)],
            ["Member", (warning) => warning.location],
            ["Last seen", (warning) => formatTime(warning.last_seen_at)],
          ]}
          actions={(warning) => (
            <>
              <Remedies condition={warning} />
              <Action disabled={warning.status !== "new"} run={() => acknowledge(warning)}>
                {warning.status === "new" ? "Acknowledge" : "Acknowledged"}
              </Action>
            </>
          )}
        />
      </Card>
    </Page>
  );
}
