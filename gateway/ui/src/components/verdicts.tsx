/** A placement decision, with the verdict on each member. */
import type { JSX } from "preact";

import { viewsServer } from "../data/roles";
import type { Placement } from "../data/types";
import { Status, Table } from "./basics";

export function Verdicts({ placement }: { placement: Placement }): JSX.Element {
  const verdict = ({ member, suitable }: Placement["members"][number]): string => {
    if (member === placement.member) {
      return "Chosen";
    }
    return suitable ? "Suitable" : "Excluded";
  };
  return (
    <Table
      rows={placement.members}
      empty={["No decision is recorded", "The instance predates placement records."]}
      columns={[
        ["Member", (row) => row.member],
        ["Verdict", (row) => <Status text={verdict(row)} />],
        ["Reason", (row) => row.why],
        viewsServer() && ["Instances", (row) => row.instances],
      ]}
    />
  );
}
