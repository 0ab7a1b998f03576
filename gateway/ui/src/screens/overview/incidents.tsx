/** The incidents: what has failed, what was lost, what covey does about it, and what a person must do. */
import type { ComponentChildren, JSX } from "preact";

import { Advice, ManualLink } from "../../components/advice";
import { Card, Notice } from "../../components/basics";
import { Action } from "../../components/feedback";
import { apiUrl, post, segments } from "../../data/api";
import { capitalize, formatSource, formatUtc, plural } from "../../data/format";
import { useResource } from "../../data/resource";
import { linkToObject } from "../../data/route";
import { isDown, members, outage } from "../../data/session";
import { useStatus } from "../../data/status";
import { useStore } from "../../data/store";
import type { AdvisedAction, Incident, IncidentFact, IncidentReport, IncidentStep } from "../../data/types";
import { Remedies } from "../remedies/remedies";

const CHECKS_POLL_MS = 10_000;
const AFFECTED_NAMED_MAX = 3;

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
      {text} {href && <a href={href}>{formatSource(url)}</a>}
    </span>
  );
}

function step({ text, actions }: Pick<IncidentStep, "text" | "actions">): JSX.Element {
  return (
    <>
      <Advice text={text} />
      <span class="actions">
        <Remedies actions={actions} advice={text} />
      </span>
    </>
  );
}

/** The buttons of all sentences follow the last one. */
function plans(next: string[], actions?: AdvisedAction[]): JSX.Element[] {
  return next.map((text, index) => step({ text, actions: index === next.length - 1 ? actions : [] }));
}

function summaryOf({ summary, failed }: Incident): string {
  return summary ?? failed[0]?.text ?? "";
}

function NextStep({ incident: { steps, next, next_actions: actions } }: { incident: Incident }): JSX.Element | null {
  const [first] = steps;
  return first ? (
    <Part title={first.destructive ? "Last resort" : "Next step"} items={[step(first)]} />
  ) : (
    <Part title="covey will do" items={plans(next.slice(0, 1), next.length === 1 ? actions : [])} />
  );
}

/** Everything but the opening sentence and the next step. */
function Details({ incident, planned }: { incident: Incident; planned?: boolean }): JSX.Element | null {
  const { steps, lost, next, next_actions: actions } = incident;
  const later = steps.slice(1);
  const failures = incident.failed.filter(({ text }) => text !== summaryOf(incident));
  const contents = [lost.length > 0 && "what was lost", later.length > 0 && plural(later.length, "more step")];
  const parts = [failures, lost, incident.effects, incident.done, later, next.slice(steps.length > 0 ? 0 : 1)];
  return parts.every((part) => part.length === 0) ? null : (
    <details>
      <summary>{["Details", ...contents].filter(Boolean).join(", ")}</summary>
      <dl>
        <Part title={planned ? "State" : "What failed"} items={failures.map(fact)} />
        <Part title="What was lost" items={lost.map(fact)} />
        <Part title="Also affected" items={incident.effects.map(fact)} />
        <Part title="covey has done" items={incident.done.map(fact)} />
        <Part title="covey will do" items={plans(next.slice(steps.length > 0 ? 0 : 1), actions)} />
        <Part title="Further steps" items={later.filter(({ destructive }) => !destructive).map(step)} />
        <Part title="Last resort" items={later.filter(({ destructive }) => destructive).map(step)} />
      </dl>
    </details>
  );
}

function verdictOf({ needs_action: needsAction, acknowledged, severity }: Incident): [text: string, tone: string] {
  if (acknowledged) {
    return ["Acknowledged", ""];
  }
  return needsAction ? ["Action needed", severity === "high" ? "bad" : "warn"] : ["No action needed", "warn"];
}

export function Story({ incident, planned }: { incident: Incident; planned?: boolean }): JSX.Element {
  const { title, severity, began_at: began, affected = [], entity_url: url, warnings } = incident;
  const [verdict, tone] = planned ? ["Planned", ""] : verdictOf(incident);
  const reach = affected.length > AFFECTED_NAMED_MAX ? plural(affected.length, "object") : affected.join(", ");
  const details = [
    began && `since ${formatUtc(began)}`,
    !planned && `${severity} severity`,
    reach && `affects ${reach}`,
  ];
  return (
    <article class={`incident ${tone}`} aria-label={title}>
      <header>
        <h3>{title}</h3>
        <span class={`status ${tone}`}>{verdict}</span>
        <small>{capitalize(details.filter(Boolean).join("; "))}</small>
        {!planned && !incident.acknowledged && warnings.length > 0 && (
          <span class="actions">
            <Action run={() => post(apiUrl(segments`/incidents/${incident.id}/acknowledge`))}>Acknowledge</Action>
          </span>
        )}
      </header>
      <p>
        {fact({ check: "", text: summaryOf(incident), entity_url: url })} <ManualLink to={incident.manual} />
      </p>
      <dl>
        <NextStep incident={incident} />
      </dl>
      <Details incident={incident} planned={planned} />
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
