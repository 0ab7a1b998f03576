/* How the last run of an instance has ended: a symbolic link in its run-time directory, which its supervisor writes and
 * the daemon reads. The link holds EXIT_UNSEEN from the start until the supervisor has seen the exit, and then the
 * number of the signal that killed the guest, or EXIT_FAILED and the error status of a system container's init. It is
 * missing after a clean exit, or if an earlier version started the instance. */
#ifndef COVEY_SERVER_HELPERS_COMMON_EXIT_RECORD_H
#define COVEY_SERVER_HELPERS_COMMON_EXIT_RECORD_H

#define EXIT_RECORD "exit"
#define EXIT_UNSEEN "unseen"
#define EXIT_FAILED "status "

#endif
