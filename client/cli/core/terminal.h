/* Keeps text that others wrote from controlling the user's terminal.
 *
 * After terminal_protect(), everything that a command prints through stdout and stderr passes terminal_escape(), so a
 * command needs no call of its own. Carriage returns and escape sequences that covey means to send, and raw data, go
 * through the other functions of this header. */
#ifndef COVEY_CLI_CORE_TERMINAL_H
#define COVEY_CLI_CORE_TERMINAL_H

#include "proto/core/core.h"

#include <stdarg.h>
#include <stdio.h>

/* Appends the text. Control characters other than newline and tab, and characters that override the writing direction,
 * become \u001b and so on. JSON and double-quoted YAML keep their meaning. Bytes that are not UTF-8 become \xff. */
void terminal_escape(const char *text, size_t len, struct buf *out);
/* The same for a string, or "" for NULL. The caller frees the result. */
char *terminal_escaped(const char *text);

/* Replaces stdout and stderr, whether or not they are terminals, because a pipe often ends in one. Call it once, before
 * any output. The new streams have no descriptor: use STDOUT_FILENO and STDERR_FILENO. */
void terminal_protect(void);

/* Like printf(), but only the format can end a line. A line break in an argument is printed as \n or \u2028, so a text
 * from the server stays one value. Return the number of bytes, before other characters are escaped. */
int line_printf(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
int line_fprintf(FILE *stream, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
int line_vfprintf(FILE *stream, const char *fmt, va_list args) __attribute__((format(printf, 2, 0)));
/* Marks each further line of an error from the server as quoted. Such an error can be a list or a traceback, but it can
 * also repeat another user's text. */
void terminal_quote_error(struct error *err);

/* Writes unchanged bytes to stdout or stderr, after all earlier output. A failure shows in terminal_flush(). */
void terminal_write_raw(FILE *stream, const void *data, size_t len);
/* Prints a value that scripts read, unchanged, and a newline. */
void terminal_print_value(const char *value);
/* Overwrites the current line with the text, padded to `columns`. An empty text clears the line. */
void terminal_progress(FILE *stream, const char *text, size_t columns);
/* Returns whether all output to stdout has been written. */
bool terminal_flush(void);

#endif
