/* Records of supervisors. A supervisor is the process whose children run an instance; it outlives a reboot from inside.
 * A record is a symbolic link in /run, so reading it never waits for a disk. It is named after the process's PID and
 * start time, and holds the boot ID and the instance's run-time directory. Only root can create one. Uses only the C
 * library; only supervisors_prune() allocates memory. */
#ifndef COVEY_SERVER_WATCHDOG_SUPERVISORS_H
#define COVEY_SERVER_WATCHDOG_SUPERVISORS_H

#define SUPERVISORS_DIRECTORY "/run/covey-supervisors"

enum { SUPERVISOR_RECORD_BYTES = 4096 };

struct process_identity {
    int pid, parent;
    unsigned long long start_ticks;
};

/* Returns false if there is no such process. */
bool process_identify(int pid, struct process_identity *out);
/* Records the process as the supervisor of the instance with the run-time directory `parent`/`name`. Returns false and
 * sets errno on failure. */
bool supervisor_record(const struct process_identity *process, const char *parent, const char *name);
/* If the process supervises an instance in the directory `parent`, returns its name (in `record`). Otherwise NULL. */
const char *supervisor_instance(int pid, const char *parent, char record[SUPERVISOR_RECORD_BYTES]);
/* Removes the records of this directory whose processes have exited. */
void supervisors_prune(const char *parent);

#endif
