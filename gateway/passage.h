/* Pipes to the helpers that read and write files in this member's instances. The daemon passes a pipe after checking
 * the call, so a large file's data bypasses the daemon. An upload to another member goes through a pipe to the daemon.
 * A download from another member goes through the call, as does all data if no pipe arrives in time. */
#ifndef COVEY_GATEWAY_PASSAGE_H
#define COVEY_GATEWAY_PASSAGE_H

#include "request.h"
#include <sys/types.h>

struct passage;

/* Prepares a passage for a call that is about to be opened, and adds its name to the call's metadata. `told` runs once
 * on the hub thread when the daemon has decided, and must not call functions of this file. */
struct passage *passage_open(struct call_metadata *metadata, void (*told)(void *ud), void *ud);
/* Closes the pipe; `told` does not run afterwards. Accepts NULL. */
void passage_close(struct passage *passage);

/* The daemon's decision. It is also PASSAGE_NONE after GATEWAY_PASSAGE_MS without an answer; passage_wait() restarts
 * that time. */
enum passage_state { PASSAGE_ASKED, PASSAGE_THERE, PASSAGE_NONE };
enum passage_state passage_state(struct passage *passage);
void passage_wait(struct passage *passage);

/* Like read and write. After -1 with EAGAIN, retry after passage_pause_ms(), which grows while no data moves. */
ssize_t passage_read(struct passage *passage, void *data, size_t len);
ssize_t passage_write(struct passage *passage, const void *data, size_t len);
int passage_pause_ms(struct passage *passage);

/* ---- feed.c ---- */
/* Delivers the daemon's decision for the named passage, on the hub thread. Takes the descriptor; -1 means no pipe. */
void passage_decided(const char *name, int fd);

#endif
