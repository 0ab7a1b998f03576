/* Shared by the files of this directory. */
#ifndef COVEY_SERVER_CORE_AUDIT_AUDIT_PRIVATE_H
#define COVEY_SERVER_CORE_AUDIT_AUDIT_PRIVATE_H

#include "audit.h"

enum {
    AUDIT_TEXT_BYTES_MAX = 1024,    /* of one text in a record; longer ones end with "…" */
    AUDIT_LINE_BYTES_MAX = 1 << 17, /* the limits on texts and keys keep every line below this */
};

#define AUDIT_GAP "gap"

/* ---- record.c ---- */
/* Appends `,"name":"value"` unless the value is empty or NULL. */
void audit__add_text(struct buf *line, const char *name, const char *value);
/* Appends a whole record without a caller. */
void audit__add_summary(struct buf *lines, const char *method, const char *detail, int64_t count);
/* Appends the summary of anonymous refusals if their period is over, or if `now`. */
void audit__add_refusals(struct buf *lines, bool now);
/* The milliseconds until that summary is due, or 0 if there is none. */
int64_t audit__refusals_due_ms(void);
/* `fields` is text from audit__add_text(), or NULL. With `is_limited`, anonymous callers get only a few records. */
void audit__record(const struct audit_event *event, const char *fields, bool is_limited);

/* ---- request.c ---- */
void audit__observe_calls(void);

/* ---- writer.c ---- */
bool audit__is_on(void);
void audit__append(const struct buf *line); /* never blocks */
void audit__wake(void);                     /* for a summary that has become necessary */

struct audit_file {
    int fd;
    off_t size; /* ends with a whole line */
};
/* Writes what it can, and returns all records: open files from the oldest to the newest, and the lines that could not
 * be written. The caller closes the files, and frees the array and the lines. Blocks. */
int audit__snapshot(struct audit_file **files, size_t *count, struct buf *unwritten, struct error *err);

#endif
