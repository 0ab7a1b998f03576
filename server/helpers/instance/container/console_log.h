/* Writes a container's console log, in liblxc's monitor. server/helpers/common/console_index.h describes the files. */
#ifndef COVEY_SERVER_HELPERS_INSTANCE_CONTAINER_CONSOLE_LOG_H
#define COVEY_SERVER_HELPERS_INSTANCE_CONTAINER_CONSOLE_LOG_H

/* Call this in the monitor. The files are in the directory of `lxc_log`. */
void console_log__watch(const char *lxc_log);

#endif
