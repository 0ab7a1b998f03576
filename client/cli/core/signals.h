/* Signal handling on a thread of its own. */
#ifndef COVEY_CLI_CORE_SIGNALS_H
#define COVEY_CLI_CORE_SIGNALS_H

#include "client/cli/core/cli.h"

struct termios;

enum { PARTIAL_FILES = 2 };

int signals_start(struct error *err);
/* Runs `fn` on the signal thread for each signal. NULL restores the default. The previous function is no longer running
 * when this returns. */
void signals_handle(void (*fn)(int signal_number, void *ud), void *ud);
/* Sets the line that is printed if a signal ends the program. The text is borrowed; NULL prints nothing. */
void signals_set_farewell(const char *text);
/* For the function of signals_handle(): ends the program as the signal does by default. */
[[noreturn]] void signals_exit(int signal_number);
/* Records the terminal settings to restore if a signal ends the program. An fd of -1 clears them. */
void signals_save_terminal(int fd, const struct termios *settings);
/* Registers a file that is being written. It is deleted unless it is completed, also if a signal ends the program.
 * Devices, pipes and links are never deleted. `name` is borrowed until signals_partial_end(), and `slot` is less than
 * PARTIAL_FILES. */
void signals_partial_begin(size_t slot, int folder, const char *name);
void signals_partial_end(size_t slot, bool whole);

#endif
