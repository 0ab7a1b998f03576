/** The jobs that hold or await instances and volumes. No event announces them, so they are polled. */
import { ApiError, apiUrl, get } from "./api";
import { useLoaded } from "./resource";
import type { Job } from "./types";

const POLL_MS = 3000;
const NOT_IMPLEMENTED = 501;

/** Empty while the leader runs a version that cannot list them. */
export function useJobs(): Job[] {
  const url = apiUrl("/jobs", { "all-projects": "true" });
  const read = (): Promise<Job[]> =>
    get<Job[]>(url).catch((error: unknown) => {
      if (error instanceof ApiError && error.status === NOT_IMPLEMENTED) {
        return [];
      }
      throw error;
    });
  return useLoaded(url, read, undefined, POLL_MS).value ?? [];
}
