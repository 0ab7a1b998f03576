/** The list of instances. Only the rows in view are rendered and sampled, so its cost does not grow with the list. */
import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import { Empty, Loaded, Notice, Page, Search, Status } from "../components/basics";
import { Graph } from "../components/charts";
import { type Order, SortHeader, type SortKey, compareKeys } from "../components/sorting";
import { useWritable } from "../components/writable";
import { backupTargetOf, useOnlyTarget } from "../data/backup_targets";
import { endpointOf, usePorts } from "../data/exposures";
import { capitalize, formatBytes, formatPercent, plural, MACHINE, typeName } from "../data/format";
import { instanceKey, instances } from "../data/instances";
import { useMeasures } from "../data/measures";
import type { Resource } from "../data/resource";
import { operates } from "../data/roles";
import { link } from "../data/route";
import { isClustered, isOffline, members, selectedProject } from "../data/session";
import { useStatus } from "../data/status";
import { useStore } from "../data/store";
import { tagsOf } from "../data/tags";
import type { Instance, InstancePort, StoragePool } from "../data/types";
import { type Usage, addressesOf, useUsage } from "../data/usage";
import { isSharedDriver, usePools } from "../data/volumes";
import { BulkActions } from "./instance/bulk";
import { ImportButton } from "./instance/import";
import { PowerActions } from "./instance/power";
import { ProtectButton } from "./instance/protect";
import { rootDisk } from "./instance/resources";
import { ExposeButton } from "./network/exposures";

/** Must equal the row height of `.instances` in style.css. */
const ROW_PX = 44;
const ROWS_BEYOND_VIEW = 6;

/** However much stands above the list, it keeps room for this many rows. */
const ROWS_VISIBLE_MIN = 5;
const HEADER_PX = 42;
const MEASURED_COLUMNS = ["Addresses", "CPU", "Memory"];
/** A word of the search that selects the instances with exactly this tag. */
const TAG_PREFIX = "tag:";
const PART_OF_ADDRESS = /(^| )(\d{1,3}\.\d|\.\d{1,3}\b|[0-9a-f]{1,4}:)/i;

/** An instance with the values of its columns. */
interface Entry {
  instance: Instance;
  protection: string;
  exposed: string[];
  tags: string[];
  /** Present only while the search or the order needs it. */
  measured?: Usage;
}

const SORT_KEYS: Record<string, (entry: Entry) => SortKey> = {
  Name: ({ instance }) => instance.name,
  Status: ({ instance }) => statusOf(instance),
  Project: ({ instance }) => instance.project,
  Member: ({ instance }) => instance.location,
  Protection: ({ protection }) => protection,
  Addresses: ({ measured }) => measured && addressesOf(measured.state)[0],
  Exposed: ({ exposed }) => exposed[0],
  CPU: ({ measured }) => measured?.cpu.at(-1),
  Memory: ({ measured }) => measured?.state.memory?.usage,
};

function statusOf(instance: Instance): string {
  return isOffline(instance.location) ? "Offline" : instance.status;
}

/** The copies that are set up to outlive the instance's host. The server knows whether they `fail` to do so. */
function protectionOf(instance: Instance, pools: StoragePool[], onlyTarget: string, fail: boolean): string {
  const { expanded_config: config, expanded_devices: devices } = instance;
  const pool = rootDisk(devices)?.[1].pool;
  const copies = [
    isSharedDriver(pools.find(({ name }) => name === pool)?.driver) && "shared storage",
    Number(config["replica.members"]) > 0 && "replicas",
    backupTargetOf(config, onlyTarget) && (config["backups.schedule"] ?? "@never") !== "@never" && "backups",
  ].filter(Boolean);
  if (copies.length === 0) {
    return "None";
  }
  return fail ? "Not in effect" : capitalize(copies.join(", "));
}

function useEntries(
  all: Resource<Map<string, Instance>>,
  ports?: InstancePort[],
  measures?: Map<string, Usage>,
): Entry[] {
  const pools = usePools();
  const onlyTarget = useOnlyTarget();
  const unprotected = useStatus()?.instances?.unprotected;
  return useMemo(() => {
    const failing = new Set(unprotected?.map(instanceKey));
    const endpoints = new Map<string, string[]>();
    for (const port of ports ?? []) {
      const key = instanceKey({ project: port.project, name: port.instance });
      endpoints.set(key, [...(endpoints.get(key) ?? []), endpointOf(port)]);
    }
    return [...(all.value ?? [])].map(([key, instance]) => ({
      instance,
      protection: protectionOf(instance, pools, onlyTarget, failing.has(key)),
      exposed: endpoints.get(key) ?? [],
      tags: tagsOf(instance),
      measured: measures?.get(key),
    }));
  }, [all, pools, onlyTarget, unprotected, ports, measures]);
}

function matches({ instance, protection, exposed, tags, measured }: Entry, words: string[]): boolean {
  const { name, project, location, description, type } = instance;
  const addresses = [...exposed, ...(measured ? addressesOf(measured.state) : [])];
  const text = [
    name,
    project,
    statusOf(instance),
    location,
    description,
    typeName(type),
    protection,
    ...tags,
    ...addresses,
  ]
    .join(" ")
    .toLowerCase();
  const hasTag = (wanted: string): boolean => tags.some((tag) => tag.toLowerCase() === wanted);
  return words.every((word) =>
    word.startsWith(TAG_PREFIX) ? hasTag(word.slice(TAG_PREFIX.length)) : text.includes(word),
  );
}

function Addresses({ list }: { list: string[] }): JSX.Element {
  return (
    <td class="optional mono" title={list.join("\n")}>
      {list[0]} {list.length > 1 && <span class="tag">+{list.length - 1}</span>}
    </td>
  );
}

/** A port is at the end of its text, where a counter beside it would cut it off. */
function Endpoints({ list }: { list: string[] }): JSX.Element {
  return (
    <td class="optional mono endpoints" title={list.join("\n")}>
      <div>{list[0]}</div>
      <div>{list.length > 2 ? `and ${list.length - 1} more` : list[1]}</div>
    </td>
  );
}

interface RowProps {
  entry: Entry;
  withProject: boolean;
  withExposed: boolean;
  search: (text: string) => void;
  /** The list is ordered by `entry.measured`, so the row must show those values. */
  showsMeasured: boolean;
  usage?: Usage;
  selected: boolean;
  toggle: () => void;
}

function Row(props: RowProps): JSX.Element {
  const { entry, withProject, withExposed, search, showsMeasured, usage, selected, toggle } = props;
  const { instance, protection, exposed, tags } = entry;
  const shown = showsMeasured ? entry.measured : usage;
  const cpu = shown?.cpu.at(-1);
  return (
    <tr class={selected ? "selected" : ""}>
      <td>
        <input type="checkbox" aria-label={`Select ${instance.name}`} checked={selected} onChange={toggle} />
      </td>
      <td title={instance.description}>
        <a href={link("instances", instance.project, instance.name)}>{instance.name}</a>{" "}
        {instance.type === MACHINE && <span class="tag">VM</span>}
        {tags.length > 0 && (
          <div class="tag-line" title={tags.join("\n")}>
            {tags.map((tag) => (
              <button
                key={tag}
                class="plain tag"
                aria-label={`Show the tag ${tag}`}
                onClick={() => search(TAG_PREFIX + tag)}
              >
                {tag}
              </button>
            ))}
          </div>
        )}
      </td>
      <td>
        <Status text={statusOf(instance)} />
      </td>
      {withProject && <td class="optional">{instance.project}</td>}
      {isClustered() && <td class="optional">{instance.location}</td>}
      <td class={protection === "None" ? "muted" : ""} title={protection}>
        {protection}
      </td>
      <Addresses list={shown ? addressesOf(shown.state) : []} />
      {withExposed && <Endpoints list={exposed} />}
      <td class="optional">
        {cpu !== undefined && (
          <span class="spark">
            <Graph samples={usage?.cpu ?? []} floor={10} />
            {formatPercent(cpu)}
          </span>
        )}
      </td>
      <td class="optional">{shown?.state.memory && formatBytes(shown.state.memory.usage)}</td>
    </tr>
  );
}

interface ListProps {
  rows: Entry[];
  withProject: boolean;
  selection: Set<string>;
  select: (keys: Set<string>) => void;
  order: Order;
  sort: (order: Order) => void;
  search: (text: string) => void;
}

function List({ rows, withProject, selection, select, order, sort, search }: ListProps): JSX.Element {
  const scroller = useRef<HTMLDivElement>(null);
  const [topRow, setTopRow] = useState(0);
  const [heightPx, setHeightPx] = useState(innerHeight);
  useLayoutEffect(() => {
    const update = (): void => setHeightPx(innerHeight);
    addEventListener("resize", update);
    return () => removeEventListener("resize", update);
  }, []);
  const count = Math.ceil(heightPx / ROW_PX) + 2 * ROWS_BEYOND_VIEW;
  const first = Math.max(0, Math.min(topRow - ROWS_BEYOND_VIEW, rows.length - count));
  const shown = rows.slice(first, first + count);
  const usageOf = useUsage(shown.map(({ instance }) => instance));
  const withExposed = rows.some(({ exposed }) => exposed.length > 0);
  const header = (column: string, classes = ""): JSX.Element => (
    <SortHeader column={column} class={classes} order={order} onChange={sort} />
  );
  const allSelected = selection.size > 0 && rows.every(({ instance }) => selection.has(instanceKey(instance)));
  const toggle = (key: string): void => {
    const changed = new Set(selection);
    select(changed.delete(key) ? changed : changed.add(key));
  };
  return (
    <div
      class="card table instances"
      style={{ minHeight: `${HEADER_PX + ROW_PX * Math.min(rows.length, ROWS_VISIBLE_MIN)}px` }}
      ref={scroller}
      onScroll={() => setTopRow(Math.floor((scroller.current?.scrollTop ?? 0) / ROW_PX))}
    >
      <table aria-rowcount={rows.length + 1}>
        <thead>
          <tr>
            <th>
              <input
                type="checkbox"
                aria-label="Select all"
                checked={allSelected}
                onChange={() => select(new Set(allSelected ? [] : rows.map(({ instance }) => instanceKey(instance))))}
              />
            </th>
            {header("Name", "name")}
            {header("Status", "state")}
            {withProject && header("Project", "optional")}
            {isClustered() && header("Member", "optional")}
            {header("Protection", "protection")}
            {header("Addresses", "optional addresses")}
            {withExposed && header("Exposed", "optional exposed")}
            {header("CPU", "optional cpu")}
            {header("Memory", "optional")}
          </tr>
        </thead>
        <tbody>
          <tr aria-hidden="true" style={{ height: `${first * ROW_PX}px` }} />
          {shown.map((entry) => (
            <Row
              key={instanceKey(entry.instance)}
              entry={entry}
              withProject={withProject}
              withExposed={withExposed}
              search={search}
              showsMeasured={MEASURED_COLUMNS.includes(order.column)}
              usage={usageOf(entry.instance)}
              selected={selection.has(instanceKey(entry.instance))}
              toggle={() => toggle(instanceKey(entry.instance))}
            />
          ))}
          <tr aria-hidden="true" style={{ height: `${(rows.length - first - shown.length) * ROW_PX}px` }} />
        </tbody>
      </table>
    </div>
  );
}

export function InstancesScreen(): JSX.Element {
  const all = useStore(instances);
  const project = useStore(selectedProject);
  useStore(members);
  const [search, setSearch] = useState("");
  const [order, setOrder] = useState<Order>({ column: "Name", sign: 1 });
  const [selection, setSelection] = useState(new Set<string>());
  const sortsByMeasure = MEASURED_COLUMNS.includes(order.column);
  const needsMeasures = sortsByMeasure || PART_OF_ADDRESS.test(search);
  const measures = useMeasures(needsMeasures, sortsByMeasure);
  const exposures = usePorts({ "all-projects": "true" }).value;
  const entries = useEntries(all, exposures?.ports, measures.value);
  const rows = useMemo(() => {
    const words = search.toLowerCase().split(" ");
    return entries
      .filter((entry) => (!project || entry.instance.project === project) && (!search || matches(entry, words)))
      .map((entry) => ({ ...entry, value: SORT_KEYS[order.column]?.(entry) }))
      .sort((a, b) => compareKeys(a.value, b.value, order.sign) || compareKeys(a.instance.name, b.instance.name, 1));
  }, [entries, project, search, order]);
  // Instances that a filter hides are never acted on.
  const selected = rows.map(({ instance }) => instance).filter((instance) => selection.has(instanceKey(instance)));
  const mayCreate = useWritable();
  const withProject = !project && entries.some(({ instance }) => instance.project !== "default");
  const empty = search ? (
    <Empty title={needsMeasures && !measures.value ? "Looking up addresses…" : "No instance matches"}>
      Search by name, tag, address, port, type, status, project, member, protection or description. {TAG_PREFIX}NAME
      selects exactly that tag.
    </Empty>
  ) : (
    <Empty title="No instances yet">{operates(project) && <a href={link("launch")}>Launch the first one.</a>}</Empty>
  );
  return (
    <Page
      title="Instances"
      actions={
        mayCreate && (
          <>
            <ImportButton />
            <a class="button primary" href={link("launch")}>
              Launch
            </a>
          </>
        )
      }
    >
      <div class="toolbar">
        <Search label="Search instances" value={search} onChange={setSearch} />
        <span class="muted count">
          {selected.length > 0
            ? `${selected.length.toLocaleString()} of ${rows.length.toLocaleString()} selected`
            : plural(rows.length, "instance")}
        </span>
        <div class="actions">
          <ProtectButton targets={selected} />
          {exposures !== null && <ExposeButton targets={selected} />}
          <BulkActions targets={selected} />
          <PowerActions targets={selected} />
        </div>
      </div>
      {measures.error && <Notice>The addresses and usage could not be read: {measures.error}</Notice>}
      <Loaded from={all}>
        {() =>
          rows.length > 0 ? (
            <List
              rows={rows}
              withProject={withProject}
              selection={selection}
              select={setSelection}
              order={order}
              sort={setOrder}
              search={setSearch}
            />
          ) : (
            <div class="card">{empty}</div>
          )
        }
      </Loaded>
    </Page>
  );
}
