/** The parts that lists of named objects have in common. */
import type { JSX } from "preact";

import { ApiError, apiUrl, change, messageOf } from "../data/api";
import { isClustered, members } from "../data/session";
import type { Config, Named } from "../data/types";
import type { Column } from "./basics";
import { AskButton, type FieldSpec } from "./dialog";

export const NAME_FIELD: FieldSpec = { label: "Name", required: true };
export const CONFIG_FIELD: FieldSpec = { label: "Configuration", hint: "One key=value per line.", multiline: true };
export const USED_BY: Column<Named> = ["Used by", (object) => object.used_by?.length ?? 0];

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

export function parseConfig(text: string): Config {
  return Object.fromEntries(
    text
      .split("\n")
      .map((line) => line.trim())
      .filter(Boolean)
      .map((line) => {
        const equals = line.indexOf("=");
        if (equals < 1) {
          throw new ApiError(`Configuration: “${line}” is not of the form key=value`, 400);
        }
        return [line.slice(0, equals).trim(), line.slice(equals + 1).trim()];
      }),
  );
}

/** Creates an object from a name and a description. */
export function CreateButton({ kind, url }: { kind: string; url: string }): JSX.Element {
  return (
    <AskButton
      label={`Create ${kind}`}
      title={`Create ${kind}`}
      button="Create"
      primary
      fields={{ name: NAME_FIELD, description: { label: "Description" } }}
      submit={(body) => change("POST", url, body)}
    />
  );
}

/** Creates a pool or a network. A cluster first needs it defined on each member, with the keys that `isLocal` names. */
export async function createOnAllMembers(
  path: string,
  body: { name: string; config: Config },
  isLocal: (key: string) => boolean,
): Promise<void> {
  const part = (local: boolean): Config =>
    Object.fromEntries(Object.entries(body.config).filter(([key]) => isLocal(key) === local));
  if (!isClustered()) {
    await change("POST", apiUrl(path), body);
    return;
  }
  let defined = false;
  try {
    for (const { server_name: target } of members.value) {
      await change("POST", apiUrl(path, { target }), { ...body, config: part(true) });
      defined = true;
    }
    await change("POST", apiUrl(path), { ...body, config: part(false) });
  } catch (error) {
    throw defined ? new Error(`${messageOf(error)}\nDelete the pending ${body.name} before you try again.`) : error;
  }
}
