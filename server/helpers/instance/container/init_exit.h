/* Makes liblxc's monitor record how the container's init has ended (server/helpers/common/exit_record.h). */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_INIT_EXIT_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_INIT_EXIT_H

/* Call this in the monitor, before it starts the init. Without a record, a crash counts as a shutdown. */
void init_exit__watch(const char *lxcpath, const char *name, const char *lxc_log);

#endif
