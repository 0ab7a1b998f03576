/** Operations and the event timeline, and the bar that shows running operations on every screen. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Empty, Page, Search, Status, Table, Tabs } from "../components/basics";
import { CancelButton, Progress } from "../components/progress";
import { failureOf } from "../data/api";
import {
  FINISHED_OPERATIONS_MAX,
  TIMELINE_MAX,
  type TimelineEntry,
  isRunning,
  operations,
  timeline,
} from "../data/events";
import { formatEvent, formatSource, formatTime, plural, shortName } from "../data/format";
import { useJobs } from "../data/jobs";
import { link } from "../data/route";
import { useStore } from "../data/store";
import type { Job, Operation } from "../data/types";
import { OpenShells } from "./instance/terminal";

const ENTRIES_PER_PAGE = 200;
const OBJECTS_SHOWN = 3;
/** Events that change nothing in the cluster. */
const READS = /^(login|warning)-|-(retrieved|exec|console)$/;

function objectOf(operation: Operation): string {
  return formatSource(Object.values(operation.resources).flat().at(-1) ?? "");
}

export function OperationsBar(): JSX.Element {
  // Terminals and consoles run until the user leaves them.
  const tasks = useStore(operations).filter((one) => isRunning(one) && !/^(Executing|Showing)/.test(one.description));
  const newest = useStore(timeline).find(({ event }) => event && !READS.test(event.action))?.event;
  const [first] = tasks;
  return (
    <footer class="operations-bar">
      <a href={link("activity", first ? "operations" : "events")}>
        {first ? plural(tasks.length, "running operation") : "No running operations"}
      </a>
      <OpenShells />
      {first && (
        <>
          <span>
            {first.description} {objectOf(first)}
          </span>
          <Progress operation={first} />
        </>
      )}
      {!first && newest && <span class="muted">{formatEvent(newest.action, newest.source)}</span>}
    </footer>
  );
}

function Operations(): JSX.Element {
  return (
    <Card title="Operations" actions={<small>Running ones, and up to {FINISHED_OPERATIONS_MAX} recent ones</small>}>
      <Table
        rows={useStore(operations)}
        empty={["No operations", "Launches, moves and backups appear here as they run."]}
        columns={[
          ["Started", (operation) => <span class="nowrap">{formatTime(operation.created_at)}</span>],
          [
            "Operation",
            (operation) => (
              <>
                {operation.description}
                <small>{failureOf(operation)}</small>
              </>
            ),
          ],
          ["Object", objectOf],
          ["Member", (operation) => operation.location],
          ["Requestor", (operation) => shortName(operation.requestor?.username ?? "")],
          ["Status", (one) => (isRunning(one) ? <Progress operation={one} /> : <Status text={one.status} />)],
        ]}
        actions={(operation) => <CancelButton operation={operation} label="Cancel" />}
      />
    </Card>
  );
}

function objectsOf({ claims }: Job): string {
  const names = claims.map(({ pool, name, project }) => {
    const object = pool ? `volume ${pool}/${name}` : name;
    return project === "default" ? object : `${object} (${project})`;
  });
  const more = names.length - OBJECTS_SHOWN;
  return names.slice(0, OBJECTS_SHOWN).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

function Jobs(): JSX.Element | null {
  const jobs = useJobs();
  const known = useStore(operations);
  const cancel = (job: Job): JSX.Element => {
    const operation = known.find(({ id }) => job.may_cancel && id === job.operation);
    return <>{operation && <CancelButton operation={operation} label="Cancel operation" />}</>;
  };
  if (jobs.length === 0) {
    return null;
  }
  return (
    <Card title="Busy instances and volumes">
      <Table
        rows={jobs}
        empty={["Nothing is busy", ""]}
        columns={[
          ["Since", (job) => <span class="nowrap">{formatTime(job.since)}</span>],
          ["Object", objectsOf],
          ["Job", (job) => `${job.claims[0]?.kind ?? ""}${job.waiting ? " (waiting)" : ""}`],
          [
            "Operation",
            (job) => (
              <>
                {job.description}
                <small>{job.operation}</small>
              </>
            ),
          ],
          ["Requestor", (job) => shortName(job.caller)],
          ["Waits for", (job) => job.waits_for],
        ]}
        actions={cancel}
      />
    </Card>
  );
}

function Entry({ entry: { event, timestamp, project, location } }: { entry: TimelineEntry }): JSX.Element {
  if (!event) {
    return (
      <li class="gap">
        <time>{formatTime(timestamp, true)}</time>Events may be missing here: the stream could not resume.
      </li>
    );
  }
  const details = [
    project && `in ${project}`,
    location !== "none" && location && `on ${location}`,
    event.requestor && `by ${shortName(event.requestor.username)} (${event.requestor.protocol})`,
  ];
  return (
    <li>
      <time>{formatTime(timestamp, true)}</time>
      <div>
        <span>
          <strong>{event.action}</strong> {formatSource(event.source)}
        </span>
        <span class="muted">{details.filter(Boolean).join(" ")}</span>
      </div>
    </li>
  );
}

function Timeline(): JSX.Element {
  const [filter, setFilter] = useState("");
  const [limit, setLimit] = useState(ENTRIES_PER_PAGE);
  const entries = useStore(timeline).filter(
    (entry) => !entry.event || !filter || JSON.stringify(entry).includes(filter),
  );
  return (
    <Card
      title="Events"
      actions={<Search label="Filter events" placeholder="Filter" value={filter} onChange={setFilter} />}
    >
      {entries.length === 0 && (
        <Empty title="No events yet">
          Every change in the cluster appears here once, in commit order. The page keeps the last {TIMELINE_MAX}.
        </Empty>
      )}
      <ol class="timeline">
        {entries.slice(0, limit).map((entry) => (
          <Entry entry={entry} />
        ))}
      </ol>
      {entries.length > limit && <button onClick={() => setLimit(limit + ENTRIES_PER_PAGE)}>Show older events</button>}
    </Card>
  );
}

export function ActivityScreen({ tab }: { tab: string }): JSX.Element {
  return (
    <Page title="Activity">
      <Tabs base={["activity"]} names={["Events", "Operations"]} current={tab} />
      {tab === "operations" && <Jobs />}
      {tab === "operations" ? <Operations /> : <Timeline />}
    </Page>
  );
}
