/** The part of spice-html5 that the UI uses. The package has no types of its own. */
declare module "@spice-project/spice-html5" {
  export class SpiceMainConn {
    constructor(options: { uri: string; password: string; screen_id: string; onerror: (error: Error) => void });
    stop(): void;
  }
}

declare module "@spice-project/spice-html5/src/spiceconn.js" {
  interface Channel {
    parent?: Channel;
    onerror: (error: unknown) => void; // only the main channel has it
    send_ticket: (this: Channel, ticket: number[]) => void;
    report_error: (this: Channel, error: unknown) => void;
  }
  export const SpiceConn: { prototype: Channel };
}
