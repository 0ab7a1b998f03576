/** The incidents: what has failed, what was lost, what covey does about it, and what a person must do. */
import type { ComponentChildren, JSX } from "preact";

import { Card, Notice } from "../../components/basics";
import { Action } from "../../components/feedback";
import { apiUrl, segments } from "../../data/api";
import { runBatch } from "../../data/batch";
import { formatSource, formatTime, withLocalTimes } from "../../data/format";
import { useResource } from "../../data/resource";
import { linkToObject } from "../../data/route";
import { isDown, members, outage } from "../../data/session";
import { useStatus } from "../../data/status";
import { useStore } from "../../data/store";
import type { Incident, IncidentFact, IncidentReport, IncidentStep } from "../../data/types";
import { Remedies } from "../remedies";
import { Fix, acknowledge } from "../warnings";

const CHECKS_POLL_MS = 10_000;

export function isAboutMember({ entity_url: url }: Incident, name: string): boolean {
  return url === apiUrl(segments`/cluster/members/${name}`);
}

/**
 * The checks find more than the status knows, and they notice a repair at once. But they wait many seconds for a member
 * that is dead. So the status is shown until the checks have answered, and whenever a member does not answer.
 */
function useReport(): { report?: IncidentReport; error: string } {
  const { value, error } = useResource<IncidentReport>(apiUrl("/incidents"), /^warning-/, CHECKS_POLL_MS);
  const status = useStatus();
  const known = status && status.incidents.length + status.planned.length > 0 ? status : undefined;
  // After a failure, an earlier result would claim a health that nobody has checked.
  const checked = error ? undefined : value;
  if (!checked || !known) {
    return { report: checked ?? known, error };
  }
  const away = known.members.filter(({ state }) => state === "offline" || state === "rebooting");
  const isAway = (incident: Incident): boolean => away.some(({ name }) => isAboutMember(incident, name));
  const fresh = new Set([...known.incidents, ...known.planned].filter(isAway).map(({ entity_url: url }) => url));
  const merge = (list: keyof IncidentReport): Incident[] => [
    ...known[list].filter(isAway),
    ...checked[list].filter(({ entity_url: url }) => !fresh.has(url)),
  ];
  return { report: { incidents: merge("incidents"), planned: merge("planned") }, error };
}

function Part({ title, items }: { title: string; items: ComponentChildren[] }): JSX.Element | null {
  return items.length === 0 ? null : (
    <div>
      <dt>{title}</dt>
      {items.map((item, index) => (
        <dd key={index}>{item}</dd>
      ))}
    </div>
  );
}

function fact({ text, entity_url: url }: IncidentFact): JSX.Element {
  const href = linkToObject(url);
  return (
    <span>
      {withLocalTimes(text)} {href && <a href={href}>{formatSource(url)}</a>}
    </span>
  );
}

function step({ text, destructive, entity_url: url }: IncidentStep): JSX.Element {
  return (
    <>
      <span>
        <Fix text={withLocalTimes(text)} />
      </span>
      <span class="actions">{!destructive && <Remedies advice={text} url={url} />}</span>
    </>
  );
}

function verdictOf({ needs_action: needsAction, acknowledged, severity }: Incident): [text: string, tone: string] {
  if (acknowledged) {
    return ["Acknowledged", ""];
  }
  return needsAction ? ["Action needed", severity === "high" ? "bad" : "warn"] : ["No action needed", "warn"];
}

export function Story({ incident, planned }: { incident: Incident; planned?: boolean }): JSX.Element {
  const { title, severity, began_at: began, steps, warnings } = incident;
  const [verdict, tone] = planned ? ["Planned", ""] : verdictOf(incident);
  const details = [began && `Since ${formatTime(began)}`, !planned && `${severity} severity`].filter(Boolean);
  return (
    <article class={`incident ${tone}`} aria-label={title}>
      <header>
        <h3>{title}</h3>
        <span class={`status ${tone}`}>{verdict}</span>
        <small>{details.join(", ")}</small>
        {!planned && !incident.acknowledged && warnings.length > 0 && (
          <span class="actions">
            <Action run={() => runBatch(warnings, () => title, acknowledge)}>Acknowledge</Action>
          </span>
        )}
      </header>
      <dl>
        <Part title={planned ? "State" : "What failed"} items={incident.failed.map(fact)} />
        <Part title="What was lost" items={incident.lost.map(fact)} />
        <Part title="Also affected" items={incident.effects.map(fact)} />
        <Part title="covey has done" items={incident.done.map(fact)} />
        <Part title="covey will do" items={incident.next.map(withLocalTimes)} />
        <Part title="What to do" items={steps.filter(({ destructive }) => !destructive).map(step)} />
        <Part title="Last resort" items={steps.filter(({ destructive }) => destructive).map(step)} />
      </dl>
    </article>
  );
}

export function Health(): JSX.Element {
  const { report, error } = useReport();
  const reason = useStore(outage);
  const all = [...(report?.incidents ?? []), ...(report?.planned ?? [])];
  // The member list is polled more often than the incidents.
  const unexplained = useStore(members)
    .filter(isDown)
    .map(({ server_name: name }) => name)
    .filter((name) => !all.some((incident) => isAboutMember(incident, name)));
  const isQuiet = !error && unexplained.length === 0;
  return (
    <Card title="Health">
      {error && <Notice>The checks could not run: {error}</Notice>}
      {unexplained.map((name) => (
        <Notice key={name}>{name} is offline. Check its power, its network and its daemon.</Notice>
      ))}
      {isQuiet && all.length === 0 && (!report || reason) && <p class="loading">Loading…</p>}
      {isQuiet && !reason && report?.incidents.length === 0 && <Notice tone="good">No problems found.</Notice>}
      {report?.incidents.map((incident) => (
        <Story key={incident.id} incident={incident} />
      ))}
      {report?.planned.map((incident) => (
        <Story key={`planned ${incident.id}`} incident={incident} planned />
      ))}
    </Card>
  );
}
