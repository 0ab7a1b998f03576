/** The jobs that hold or await instances and volumes. No event announces them, so they are polled. */
import { apiUrl, get } from "./api";
import { useLoaded } from "./resource";
import type { Job } from "./types";

const POLL_MS = 3000;

export function useJobs(): Job[] {
  const url = apiUrl("/jobs", { "all-projects": "true" });
  return useLoaded(url, () => get<Job[]>(url), undefined, POLL_MS).value ?? [];
}
