/** The building blocks of every screen. */
import type { ComponentChildren, JSX, RefObject } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import type { Resource } from "../data/resource";
import { link } from "../data/route";
import { useOutage } from "../data/status";
import { Guard } from "./guard";
import { type Order, SortHeader, compareKeys, sortKeyOf } from "./sorting";
import { useWritable } from "./writable";

interface Titled {
  title: string;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function Page(props: Titled & { parent?: [title: string, href: string]; badge?: JSX.Element }): JSX.Element {
  useEffect(() => {
    document.title = `${props.title} · covey`;
  }, [props.title]);
  return (
    <>
      <header class="page-header">
        {props.parent && (
          <a class="parent" href={props.parent[1]}>
            {props.parent[0]}
          </a>
        )}
        <h1>{props.title}</h1>
        {props.badge}
        <div class="actions">{props.actions}</div>
      </header>
      <Guard what="This screen">{props.children}</Guard>
    </>
  );
}

export function Card({ title, actions, children }: Titled): JSX.Element {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <div class="actions">{actions}</div>
      </header>
      <Guard what="This part">{children}</Guard>
    </section>
  );
}

/** Links to `base` followed by each tab's name in lower case. */
interface TabsProps {
  base: string[];
  names: string[];
  /** The path segments that differ from their tab's name. */
  ids?: Record<string, string>;
  current: string;
}

export function Tabs({ base, names, ids = {}, current }: TabsProps): JSX.Element {
  return (
    <nav class="tabs" aria-label="Sections">
      {names.map((name) => {
        const id = ids[name] ?? name.toLowerCase().replace(" ", "-");
        return (
          <a key={id} href={link(...base, id)} aria-current={id === current ? "page" : undefined}>
            {name}
          </a>
        );
      })}
    </nav>
  );
}

const TONES: [RegExp, string][] = [
  [/^(running|ready|online|created|success|active|chosen|resolved|fails over|healthy|ok)$/i, "good"],
  [/^(error|errored|offline|failure|unavailable|high|stays down|unhealthy|damaged|failed|missing)$/i, "bad"],
  [
    /^(frozen|evacuated|pending|blocked|new|moderate|cancelling|starting|degraded|draining|faulty|rebuilding)$/i,
    "warn",
  ],
];

export function Status({ text }: { text: string }): JSX.Element {
  return <span class={`status ${TONES.find(([pattern]) => pattern.test(text))?.[1] ?? ""}`}>{text}</span>;
}

export function Tags({ names }: { names: string[] }): JSX.Element {
  return (
    <span class="tags">
      {names.map((name) => (
        <span key={name} class="tag">
          {name}
        </span>
      ))}
    </span>
  );
}

export function Search(props: {
  label: string;
  placeholder?: string;
  value: string;
  onChange: (value: string) => void;
}): JSX.Element {
  const { label, placeholder = "Search", value, onChange } = props;
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={placeholder}
      value={value}
      onInput={(event) => onChange(event.currentTarget.value)}
    />
  );
}

export function Notice(props: { tone?: "good" | "info" | "warn" | "bad"; children: ComponentChildren }): JSX.Element {
  const { tone = "bad", children } = props;
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      {children}
    </div>
  );
}

export function Empty({ title, children }: Titled): JSX.Element {
  return (
    <div class="empty">
      <strong>{title}</strong>
      <p>{children}</p>
    </div>
  );
}

/** Without a leader, a request waits long and then fails. */
export function Loading(): JSX.Element {
  return useOutage() ? <p class="muted">This is not available during the outage.</p> : <p class="loading">Loading…</p>;
}

/** Shows a resource's error above its last known value. */
export function Loaded<T>({ from, children }: { from: Resource<T>; children: (value: T) => JSX.Element }): JSX.Element {
  return (
    <>
      {from.error && <Notice>{from.error}</Notice>}
      {from.value !== undefined ? children(from.value) : !from.error && <Loading />}
    </>
  );
}

export function Facts({ rows }: { rows: [string, ComponentChildren][] }): JSX.Element {
  return (
    <dl class="facts">
      {rows.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value || "–"}</dd>
        </div>
      ))}
    </dl>
  );
}

export type Column<T> = [title: string, cell: (row: T) => ComponentChildren];

/** Lets the user select rows, and act on all of them. */
export interface Bulk<T> {
  nameOf: (row: T) => string;
  actions: (selected: T[]) => ComponentChildren;
}

interface TableProps<T> {
  rows: T[];
  columns: (Column<T> | false)[];
  actions?: (row: T) => ComponentChildren;
  bulk?: Bulk<T>;
  /** The number of rows that are shown at first, and that the user can add at a time. */
  pageSize?: number;
  empty: [title: string, hint: string];
}

const IDENTITY_FIELDS = [
  "id",
  "uuid",
  "key",
  "fingerprint",
  "project",
  "pool",
  "name",
  "server_name",
  "member",
  "location",
  "listen_address",
];

function identityOf(row: unknown): unknown {
  if (Array.isArray(row)) {
    return row[0];
  }
  return row instanceof Object ? IDENTITY_FIELDS.map((name) => (row as Record<string, unknown>)[name]) : row;
}

/** With these keys, a button that has the focus or is being pressed stays with its object when the list changes. */
function rowKeys(rows: unknown[]): string[] {
  const counts = new Map<string, number>();
  return rows.map((row) => {
    const identity = JSON.stringify(identityOf(row));
    const count = (counts.get(identity) ?? 0) + 1;
    counts.set(identity, count);
    return `${identity} ${count}`;
  });
}

/**
 * Rows are sorted by the text that their cells show, because many cells are components that load their own values.
 * Returns the reference for the table's body, and that text for each row's key. A negative `cell` reads nothing.
 */
function useCellTexts(cell: number): [RefObject<HTMLTableSectionElement | null>, Record<string, string>] {
  const body = useRef<HTMLTableSectionElement>(null);
  const [texts, setTexts] = useState<Record<string, string>>({});
  const read = (): void => {
    const found = [...(cell < 0 ? [] : (body.current?.rows ?? []))].map(
      (row) => [row.dataset.key ?? "", row.cells[cell]?.textContent ?? ""] as const,
    );
    if (found.some(([key, text]) => texts[key] !== text)) {
      setTexts(Object.fromEntries(found));
    }
  };
  useLayoutEffect(read);
  return [body, texts];
}

function Checkbox({ label, checked, toggle }: { label: string; checked: boolean; toggle: () => void }): JSX.Element {
  return <input type="checkbox" aria-label={label} checked={checked} onChange={toggle} />;
}

export function Table<T>({ rows, columns, actions, empty, pageSize = Infinity, ...props }: TableProps<T>): JSX.Element {
  const bulk = useWritable() ? props.bulk : undefined;
  const shown = columns.filter((column) => column !== false);
  const [order, setOrder] = useState<Order>();
  const [pages, setPages] = useState(1);
  const [selection, setSelection] = useState(new Set<string>());
  const sorted = shown.findIndex(([title]) => title === order?.column);
  const [body, texts] = useCellTexts(sorted < 0 ? sorted : sorted + Number(Boolean(bulk)));
  const keys = rowKeys(rows);
  // A later object with the name of a deleted one must not inherit its selection.
  const present = new Set(keys);
  [...selection].filter((key) => !present.has(key)).forEach((key) => selection.delete(key));
  if (rows.length === 0) {
    return <Empty title={empty[0]}>{empty[1]}</Empty>;
  }
  const entries = rows.map((row, index) => {
    const key = keys[index] ?? "";
    return { row, key, value: sortKeyOf(texts[key] ?? "") };
  });
  if (order && sorted >= 0) {
    entries.sort((a, b) => compareKeys(a.value, b.value, order.sign));
  }
  const visible = entries.slice(0, pages * pageSize);
  const selected = visible.filter(({ key }) => selection.has(key)).map(({ row }) => row);
  const allSelected = selected.length === visible.length;
  const toggle = (key: string): void => {
    const changed = new Set(selection);
    setSelection(changed.delete(key) ? changed : changed.add(key));
  };
  return (
    <>
      <div class="table" tabIndex={0}>
        <table>
          <thead>
            <tr>
              {bulk && (
                <th class="selector">
                  <Checkbox
                    label="Select all rows"
                    checked={allSelected}
                    toggle={() => setSelection(new Set(allSelected ? [] : visible.map(({ key }) => key)))}
                  />
                </th>
              )}
              {shown.map(([title]) =>
                title ? <SortHeader key={title} column={title} order={order} onChange={setOrder} /> : <th key="" />,
              )}
              {actions && (
                <th>
                  <span class="hidden-label">Actions</span>
                </th>
              )}
            </tr>
          </thead>
          <tbody ref={body}>
            {(sorted < 0 ? visible : entries).map(({ row, key }, index) => (
              <tr key={key} data-key={key} hidden={index >= visible.length}>
                {bulk && (
                  <td>
                    <Checkbox
                      label={`Select ${bulk.nameOf(row)}`}
                      checked={selection.has(key)}
                      toggle={() => toggle(key)}
                    />
                  </td>
                )}
                {shown.map(([title, cell]) => (
                  <td key={title}>{cell(row)}</td>
                ))}
                {actions && (
                  <td>
                    <div class="actions">{index < visible.length && actions(row)}</div>
                  </td>
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {bulk && selected.length > 0 && (
        <div class="toolbar">
          <span class="muted">
            {selected.length} of {rows.length} selected
          </span>
          {bulk.actions(selected)}
        </div>
      )}
      {visible.length < rows.length && (
        <button type="button" onClick={() => setPages(pages + 1)}>
          Show more ({rows.length - visible.length} left)
        </button>
      )}
    </>
  );
}

export function ResourceTable<T>(props: Omit<TableProps<T>, "rows"> & { from: Resource<T[]> }): JSX.Element {
  return <Loaded from={props.from}>{(rows) => <Table {...props} rows={rows} />}</Loaded>;
}
