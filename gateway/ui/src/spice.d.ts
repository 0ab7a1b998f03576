/** The part of spice-html5 that the UI uses. The package has no types of its own. */
declare module "@spice-project/spice-html5" {
  export class SpiceMainConn {
    constructor(options: { uri: string; password: string; screen_id: string; onerror: (error: Error) => void });
    stop(): void;
  }
}

declare module "@spice-project/spice-html5/src/spiceconn.js" {
  export const SpiceConn: { prototype: { send_ticket: (this: unknown, ticket: number[]) => void } };
}
