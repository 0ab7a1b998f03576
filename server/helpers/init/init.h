/* Shared by the files of covey-init. Its messages go to the console. */
#ifndef COVEY_SERVER_HELPERS_INIT_INIT_H
#define COVEY_SERVER_HELPERS_INIT_INIT_H

#include <stddef.h>

enum { EXIT_SETUP_FAILED = 125, EXIT_NOT_EXECUTABLE = 126, EXIT_NOT_FOUND = 127, EXIT_SIGNAL_BASE = 128 };

struct plan {
    char *data;
    size_t size;
};

/* Returns the next value with this name after `previous`, which is NULL at first. Returns NULL at the end. */
char *plan_next(const struct plan *plan, const char *name, const char *previous);
/* Returns a file's content with a zero byte after it, or NULL. The caller frees it. */
char *read_whole(const char *path, size_t *size);
/* Waits for the network, and sets the kernel's parameters and the files of /etc that depend on the host. */
void prepare_container(const struct plan *plan);
/* If the disk at `path` is empty, copies the files that it covers into it. Exits after a failure. */
void fill_volume(const char *path);
bool is_mount_point(const char *path);
/* Creates a directory and its parents. Changes `path` meanwhile. */
void make_directory(char *path);

/* ---- streams.c, in this order ---- */

/* Creates the pipes that the plan asks for. */
void streams_open(const struct plan *plan);
/* In the program's process, while it is root and after its environment is set. */
void streams_adopt(void);
/* In the init, after the fork: begins to copy between the pipes and the console. */
void streams_relay(void);
/* After the program's exit: waits until its output has reached the console. */
void streams_drain(void);

#endif
