/* The notes that a reader adds to the description of an imported guest. Pure. */
#ifndef COVEY_HELPERS_ARCHIVE_FOREIGN_NOTE_H
#define COVEY_HELPERS_ARCHIVE_FOREIGN_NOTE_H

#include "server/model/instances/foreign_note_rank.h"
#include <jansson.h>
#include <stdarg.h>

/* `machine` is a covey.internal.v1.ForeignMachine. The text must be UTF-8, and has no final period. */
void foreign_note__add(json_t *machine, enum foreign_note_rank rank, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void foreign_note__add_list(json_t *machine, enum foreign_note_rank rank, const char *format, va_list arguments)
    __attribute__((format(printf, 3, 0)));

#endif
