/** The parts that lists of named objects have in common. */
import type { JSX } from "preact";

import { change } from "../data/api";
import { runBatch } from "../data/batch";
import { plural } from "../data/format";
import type { Input } from "../data/types";
import type { Bulk, Column } from "./basics";
import { AskButton, type FieldSpec } from "./dialog";

/** The words of the server's errors about an object's name. */
export const NAME_WORDS = [
  "name",
  "names",
  "already exists",
  "already defined",
  "already created",
  "interface is too long",
  "interface is too short",
  "interface contains",
];
export const NAME_FIELD: FieldSpec = { label: "Name", required: true, names: NAME_WORDS };
export const USED_BY: Column<{ used_by: string[] }> = ["Used by", (object) => object.used_by.length];

type Named = { name: string; description: string };

export function nameColumn<T extends Named>(href?: (object: T) => string): Column<T> {
  return [
    "Name",
    (object) => (
      <>
        {href ? <a href={href(object)}>{object.name}</a> : <strong>{object.name}</strong>}
        <small>{object.description}</small>
      </>
    ),
  ];
}

const NAMES_LISTED = 20;

/** Lets the user delete several rows of a table. `note` says what the deletion leaves behind. */
export function bulkDelete<T>(noun: string, nameOf: (row: T) => string, urlOf: (row: T) => string, note = ""): Bulk<T> {
  const actions = (selected: T[]): JSX.Element => {
    const names = selected.slice(0, NAMES_LISTED).map(nameOf).join(", ");
    const more = selected.length > NAMES_LISTED ? ` and ${selected.length - NAMES_LISTED} more` : "";
    return (
      <AskButton
        label="Delete selected"
        title={`Delete ${plural(selected.length, noun)}?`}
        button="Delete"
        text={`This deletes ${names}${more}, and cannot be undone. ${note}`}
        danger
        submit={() => runBatch(selected, nameOf, (row) => change("DELETE", urlOf(row)))}
      />
    );
  };
  return { nameOf, actions };
}

/** Creates an object from a name and a description. */
export function CreateButton<Message extends Named>({ kind, url }: { kind: string; url: string }): JSX.Element {
  return (
    <AskButton
      label={`Create ${kind}`}
      title={`Create ${kind}`}
      button="Create"
      primary
      fields={{ name: NAME_FIELD, description: { label: "Description" } }}
      submit={(body) => change<Message>("POST", url, body as Input<Message>)}
    />
  );
}
