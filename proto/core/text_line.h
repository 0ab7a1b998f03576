/* Keeps text that others wrote from becoming structure in output that consists of lines. Pure. */
#ifndef COVEY_PROTO_CORE_TEXT_LINE_H
#define COVEY_PROTO_CORE_TEXT_LINE_H

#include "core.h"

#include <stdarg.h>

/* Returns the length in bytes of the control character at the start of the text, or 0. Unicode's line separators and
 * the characters that reverse the direction of the following text count too. */
size_t text_control_length(const char *text);
/* Returns a copy with a space for each control character. */
char *text_one_line(const char *text, struct arena *arena);

/* Like vsnprintf(), but each character of `structure` that stands in the format itself becomes "+". Where the result
 * differs from that of vsnprintf(), the character therefore comes from the format, and not from an argument.
 * `structure` may have only spaces, line feeds, quotes and "=". */
int text_format_shadow(char *out, size_t size, const char *structure, const char *fmt, va_list args);

#endif
