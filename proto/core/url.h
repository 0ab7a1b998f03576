/* Names in URLs. Pure. */
#ifndef COVEY_CORE_URL_H
#define COVEY_CORE_URL_H

#include "core.h"

/* Appends the text with everything but letters, digits and "-._~" escaped, which is safe in any part of a URL. */
void url_escape(struct buf *out, const char *text);
/* Appends one segment of a path. As in LXD, "$&+:=@" stay as they are. */
void url_escape_segment(struct buf *out, const char *text);
/* Replaces each "%s" with an escaped name: a segment of the path or, after "?" or "&", a value of the query. */
char *url_format(struct arena *arena, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Decodes `length` bytes. A "%" that begins no escape is kept, because earlier versions stored unescaped names. */
char *url_decode(struct arena *arena, const char *text, size_t length);
/* The decoded value of "?project=", or NULL. */
char *url_project(struct arena *arena, const char *url);

#endif
