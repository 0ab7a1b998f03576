/* Processes that serve a device of a container, and outlive the daemon: a file that each has locked tells who it is. Thread: any. */
#ifndef COVEY_SERVER_HOST_DEVICE_PROCESS_H
#define COVEY_SERVER_HOST_DEVICE_PROCESS_H

/* The process that holds the lock, as a pidfd that the caller closes; -1: none does. */
int device_process_find(const char *lock_file);
/* Ends it, by force after some seconds, and removes the file. */
void device_process_end(const char *lock_file);

#endif
