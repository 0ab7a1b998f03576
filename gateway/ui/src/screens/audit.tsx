/** The audit log of all members, newest first. */
import type { JSX, TargetedSubmitEvent } from "preact";
import { useState } from "preact/hooks";

import { Card, Loaded, Notice, Page, Status, Table } from "../components/basics";
import { apiUrl } from "../data/api";
import { formatTime } from "../data/format";
import { useResource } from "../data/resource";
import type { AuditRecord, ListAuditRecordsRequest, ListAuditRecordsResponse } from "../data/types";

const PAGE_RECORDS = 200;

type Filter = Pick<ListAuditRecordsRequest, "project" | "user" | "since" | "until">;

function describe({ count, detail, keys }: AuditRecord): string {
  return [count > 0 && `${count}:`, detail, keys.length > 0 && `keys: ${keys.join(" ")}`].filter(Boolean).join(" ");
}

function FilterForm({ apply }: { apply: (filter: Filter) => void }): JSX.Element {
  const submit = (event: TargetedSubmitEvent<HTMLFormElement>): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget);
    const text = (name: string): string => (form.get(name) as string).trim();
    apply({ project: text("project"), user: text("user"), since: text("since"), until: "" });
  };
  return (
    <form class="actions" onSubmit={submit}>
      <input name="user" aria-label="User" placeholder="User" />
      <input name="project" aria-label="Project of the request" placeholder="Project" />
      <input name="since" aria-label="Since" placeholder="Since, such as 7d" />
      <button type="submit">Search</button>
    </form>
  );
}

export function AuditScreen(): JSX.Element {
  const [filter, setFilter] = useState<Filter>({ project: "", user: "", since: "", until: "" });
  const log = useResource<ListAuditRecordsResponse>(apiUrl("/audit", { ...filter, limit: PAGE_RECORDS }));
  return (
    <Page title="Audit log">
      <Card title="Requests" actions={<FilterForm apply={setFilter} />}>
        <Loaded from={log}>
          {({ records, more, unread }) => (
            <>
              {unread.map(({ location, error }) => (
                <Notice key={location} tone="warn">
                  The records of {location} are missing: {error}
                </Notice>
              ))}
              <Table
                rows={[...records].reverse()}
                empty={["No records", "No request matches."]}
                columns={[
                  [
                    "Time",
                    (record) => (
                      <span class="nowrap">
                        {formatTime(record.time, true)}
                        <small>{record.location}</small>
                      </span>
                    ),
                  ],
                  [
                    "User",
                    (record) => (
                      <span class="breaks">
                        {record.name || record.identity.slice(0, 32)}
                        <small>{record.address.replace("@", "")}</small>
                      </span>
                    ),
                  ],
                  [
                    "Request",
                    (record) => (
                      <span class="breaks">
                        {record.method}
                        <small>{describe(record)}</small>
                      </span>
                    ),
                  ],
                  [
                    "Object",
                    (record) => (
                      <span class="breaks">
                        {record.object}
                        <small>{record.project && `Project ${record.project}`}</small>
                      </span>
                    ),
                  ],
                  ["Result", (record) => record.result && <Status text={record.result} />],
                ]}
              />
              {more && <button onClick={() => setFilter({ ...filter, until: records[0]?.time ?? "" })}>Older</button>}
              {filter.until && <button onClick={() => setFilter({ ...filter, until: "" })}>Newest</button>}
            </>
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
