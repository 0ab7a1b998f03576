/* See foreign_note.h. */
#include "foreign_note.h"

void foreign_note__add_list(json_t *machine, enum foreign_note_rank rank, const char *format, va_list arguments)
{
    if (json_object_get(machine, "notes") == NULL) {
        json_object_set_new(machine, "notes", json_array());
    }
    json_t *notes = json_object_get(machine, "notes"), *text = json_vsprintf(format, arguments);
    if (rank == FOREIGN_NOTE_OTHER) {
        json_array_append_new(notes, text);
        return;
    }
    const json_int_t count = json_integer_value(json_object_get(machine, "boot_note_count"));
    if (json_array_insert_new(notes, (size_t)count, text) == 0) {
        json_object_set_new(machine, "boot_note_count", json_integer(count + 1));
    }
}

void foreign_note__add(json_t *machine, enum foreign_note_rank rank, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    foreign_note__add_list(machine, rank, format, arguments);
    va_end(arguments);
}
