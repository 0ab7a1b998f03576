/** The API's types, which `npm run types` generates from proto/covey/v1. The bundle does not need that file. */
import type { Requestor } from "../../build/api";

export type * from "../../build/api";

export type Config = Record<string, string>;
export type Devices = Record<string, Config>;

/** A message as a request's body, which may omit any field. */
export type Input<T> = T extends (infer Element)[]
  ? Input<Element>[]
  : T extends object
    ? { [Field in keyof T]?: Input<T[Field]> }
    : T;

/** The metadata of a lifecycle event, which the API definition leaves free-form. */
export type Lifecycle = { action: string; source: string; context?: Record<string, unknown>; requestor?: Requestor };
