/** The list of instances. Only the rows in view are rendered and sampled, so its cost does not grow with the list. */
import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import { Empty, Loaded, Page, Search, Status } from "../components/basics";
import { Graph } from "../components/charts";
import { apiUrl } from "../data/api";
import { formatBytes, formatPercent, plural, MACHINE, typeName } from "../data/format";
import { instanceKey, instances } from "../data/instances";
import { type Resource, useResource } from "../data/resource";
import { operates } from "../data/roles";
import { link } from "../data/route";
import { isClustered, isOffline, members, selectedProject } from "../data/session";
import { useStore } from "../data/store";
import type { Instance } from "../data/types";
import { type Usage, addressesOf, useUsage } from "../data/usage";
import { BulkActions } from "./instance/bulk";
import { ImportButton } from "./instance/import";
import { PowerActions } from "./instance/power";
import { ProtectButton } from "./instance/protect";

/** Must equal the row height of `.instances` in style.css. */
const ROW_PX = 44;
const ROWS_BEYOND_VIEW = 6;

const SORT_KEYS = { Name: "name", Status: "status", Project: "project", Member: "location" } as const;
type SortColumn = keyof typeof SORT_KEYS;
const collator = new Intl.Collator(undefined, { numeric: true });

/** Addresses need the state of every instance, so they are loaded only while the search may be one. */
function useAddresses(search: string): Resource<Map<string, string>> {
  const wanted = /(^| )(\d{1,3}\.\d|\.\d{1,3}\b|[0-9a-f]{1,4}:)/i.test(search);
  const { value, error } = useResource<Instance[]>(
    wanted ? apiUrl("/instances", { recursion: 2, "all-projects": "true" }) : "",
  );
  return useMemo(
    () => ({
      value: new Map(value?.map((one) => [instanceKey(one), one.state ? addressesOf(one.state).join(" ") : ""])),
      error: error || (wanted && !value ? "Looking up addresses…" : ""),
    }),
    [value, error, wanted],
  );
}

function matches(instance: Instance, addresses: string, words: string[]): boolean {
  const { name, project, status, location, description } = instance;
  const text =
    `${name} ${project} ${status} ${location} ${description} ${typeName(instance.type)} ${addresses}`.toLowerCase();
  return words.every((word) => text.includes(word));
}

interface RowProps {
  instance: Instance;
  usage?: Usage;
  selected: boolean;
  toggle: () => void;
}

function Row({ instance, usage, selected, toggle }: RowProps): JSX.Element {
  const cpu = usage?.cpu.at(-1);
  const [address, ...others] = usage ? addressesOf(usage.state) : [];
  return (
    <tr class={selected ? "selected" : ""}>
      <td>
        <input type="checkbox" aria-label={`Select ${instance.name}`} checked={selected} onChange={toggle} />
      </td>
      <td title={instance.description}>
        <a href={link("instances", instance.project, instance.name)}>{instance.name}</a>{" "}
        {instance.type === MACHINE && <span class="tag">VM</span>}
      </td>
      <td>
        <Status text={isOffline(instance.location) ? "Offline" : instance.status} />
      </td>
      <td class="optional">{instance.project}</td>
      {isClustered() && <td class="optional">{instance.location}</td>}
      <td class="optional mono" title={usage && addressesOf(usage.state).join("\n")}>
        {address} {others.length > 0 && <span class="tag">+{others.length}</span>}
      </td>
      <td class="optional">
        {usage && cpu !== undefined && (
          <span class="spark">
            <Graph samples={usage.cpu} floor={10} />
            {formatPercent(cpu)}
          </span>
        )}
      </td>
      <td>{usage?.state.memory && formatBytes(usage.state.memory.usage)}</td>
    </tr>
  );
}

interface ListProps {
  rows: Instance[];
  selection: Set<string>;
  select: (keys: Set<string>) => void;
  header: (column: SortColumn, optional?: boolean) => JSX.Element;
}

function List({ rows, selection, select, header }: ListProps): JSX.Element {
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
  const usageOf = useUsage(shown);
  const allSelected = selection.size > 0 && rows.every((row) => selection.has(instanceKey(row)));
  const toggle = (key: string): void => {
    const changed = new Set(selection);
    select(changed.delete(key) ? changed : changed.add(key));
  };
  return (
    <div
      class="card table instances"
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
                onChange={() => select(new Set(allSelected ? [] : rows.map(instanceKey)))}
              />
            </th>
            {header("Name")}
            {header("Status")}
            {header("Project", true)}
            {isClustered() && header("Member", true)}
            <th class="optional addresses">Addresses</th>
            <th class="optional">CPU</th>
            <th>Memory</th>
          </tr>
        </thead>
        <tbody>
          <tr aria-hidden="true" style={{ height: first * ROW_PX }} />
          {shown.map((instance) => (
            <Row
              key={instanceKey(instance)}
              instance={instance}
              usage={usageOf(instance)}
              selected={selection.has(instanceKey(instance))}
              toggle={() => toggle(instanceKey(instance))}
            />
          ))}
          <tr aria-hidden="true" style={{ height: (rows.length - first - shown.length) * ROW_PX }} />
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
  const [order, setOrder] = useState<{ column: SortColumn; sign: number }>({ column: "Name", sign: 1 });
  const [selection, setSelection] = useState(new Set<string>());
  const addresses = useAddresses(search);
  const rows = useMemo(() => {
    const words = search.toLowerCase().split(" ");
    const field = SORT_KEYS[order.column];
    return [...(all.value?.values() ?? [])]
      .filter(
        (instance) =>
          (!project || instance.project === project) &&
          (!search || matches(instance, addresses.value?.get(instanceKey(instance)) ?? "", words)),
      )
      .sort((a, b) => order.sign * (collator.compare(a[field], b[field]) || collator.compare(a.name, b.name)));
  }, [all, project, search, order, addresses]);
  // Instances that a filter hides are never acted on.
  const selected = rows.filter((instance) => selection.has(instanceKey(instance)));
  const header = (column: SortColumn, optional = false): JSX.Element => {
    const direction = order.sign > 0 ? "ascending" : "descending";
    return (
      <th class={optional ? "optional" : ""} aria-sort={order.column === column ? direction : undefined}>
        <button class="plain" onClick={() => setOrder({ column, sign: order.column === column ? -order.sign : 1 })}>
          {column}
        </button>
      </th>
    );
  };
  const empty = search ? (
    <Empty title={addresses.error || "No instance matches"}>
      Search by name, address, type, status, project, member or description.
    </Empty>
  ) : (
    <Empty title="No instances yet">{operates(project) && <a href={link("launch")}>Launch the first one.</a>}</Empty>
  );
  return (
    <Page
      title="Instances"
      actions={
        operates(project) && (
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
          <BulkActions targets={selected} />
          <PowerActions targets={selected} />
        </div>
      </div>
      <Loaded from={all}>
        {() =>
          rows.length > 0 ? (
            <List rows={rows} selection={selection} select={setSelection} header={header} />
          ) : (
            <div class="card">{empty}</div>
          )
        }
      </Loaded>
    </Page>
  );
}
