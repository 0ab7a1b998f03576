/* Servers that detach from the daemon and outlive it, such as dnsmasq and BIRD. The daemon recognizes one by its first
 * argument, which names its PID file, and from then on refers to it by a pidfd. Thread: any. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_DETACHED_H
#define COVEY_SERVER_AGENT_SYSTEM_DETACHED_H

#include <stdint.h>

/* Finds the server whose first argument is `option` followed by `pid_file`. If that file is missing or empty, it
 * searches all processes. Returns a pidfd that the caller owns and sets *pid, or returns -1. */
int detached_find(const char *option, const char *pid_file, int *pid);
/* Whether the process has exactly these arguments after the program's name. The list ends with NULL. */
bool detached_has_arguments(int pid, const char *const *arguments);
/* False for -1. */
bool detached_alive(int pidfd);
/* Sends SIGTERM, then SIGKILL after `grace_ms`, and waits for the exit. Accepts -1, and does not close the pidfd. */
void detached_stop(int pidfd, int grace_ms);

#endif
