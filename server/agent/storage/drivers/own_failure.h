/* Volumes whose own file system has stopped taking writes after errors, as in a full thin pool. Only a new mount ends
 * that state, and the kernel makes none while a container still has the old one. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_OWN_FAILURE_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_OWN_FAILURE_H

/* Whether the volume is mounted, and its file system has become read-only or has shut down. */
bool own_failure__exists(const char *volume);
/* The same, and no container has the file system. A machine or a copy may still have files open. */
bool own_failure__can_end(const char *volume);

#endif
