/* Finds and stops the processes that serve a container's devices. They outlive the daemon, and each is identified by a
 * file that it has locked. Any thread. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DEVICE_PROCESS_H
#define COVEY_SERVER_AGENT_DEVICES_DEVICE_PROCESS_H

/* Returns a pidfd of the process that holds the lock, or -1. The caller closes it. */
int device_process_find(const char *lock_file);
bool device_process_runs(const char *lock_file);
/* Stops the process, by force after a few seconds, and removes the file. */
void device_process_end(const char *lock_file);

#endif
