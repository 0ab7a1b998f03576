/* Reads and writes the numbers, strings and manifests of changes.h. */
#include "changes.h"

#include "server/helpers/common/portable_files.h"
#include "server/model/instances/id_ranges.h"
#include <stdcountof.h>
#include <string.h>

enum { DIGIT_BITS = 7, DIGIT_MASK = 0x7f, DIGIT_MORE = 0x80 };

bool changes__covers(enum copy_scope scope, const char *name)
{
    return !helper__is_host_file(name) || scope == COPY_MIRROR_ALL ||
           (scope == COPY_MIRROR && (str_eq(name, VOLUME_IDS) || str_eq(name, VOLUME_SHIFT)));
}

void changes__put_number(FILE *out, uint64_t number)
{
    for (; number > DIGIT_MASK; number >>= DIGIT_BITS) {
        putc_unlocked((int)(number & DIGIT_MASK) | DIGIT_MORE, out);
    }
    putc_unlocked((int)number, out);
}

void changes__put_bytes(FILE *out, const void *data, size_t size)
{
    changes__put_number(out, size);
    (void)fwrite(data, 1, size, out); /* the caller checks ferror() */
}

void changes__put_text(FILE *out, const char *text)
{
    changes__put_bytes(out, text, strlen(text));
}

uint64_t changes__get_number(FILE *in)
{
    uint64_t number = 0;
    for (unsigned shift = 0; shift < 64; shift += DIGIT_BITS) {
        const int digit = getc_unlocked(in);
        if (digit == EOF) {
            return 0;
        }
        number |= (uint64_t)(digit & DIGIT_MASK) << shift;
        if ((digit & DIGIT_MORE) == 0) {
            break;
        }
    }
    return number;
}

bool changes__get_bytes(FILE *in, void *data, size_t capacity, size_t *size)
{
    const uint64_t length = changes__get_number(in);
    *size = length <= capacity ? (size_t)length : 0;
    return length <= capacity && fread(data, 1, *size, in) == *size && !feof(in) && !ferror(in);
}

bool changes__get_text(FILE *in, char *text, size_t capacity)
{
    size_t size = 0;
    const bool complete = changes__get_bytes(in, text, capacity - 1, &size);
    text[complete ? size : 0] = '\0';
    return complete;
}

void manifest__put_entry(FILE *out, const struct manifest_entry *entry)
{
    if (out == NULL) {
        return;
    }
    changes__put_number(out, entry->kind);
    if (entry->kind != ENTRY_NONE) {
        changes__put_text(out, entry->name);
    }
    if (entry->kind == ENTRY_FILE) {
        const uint64_t fields[] = {entry->device, entry->inode,   entry->changed_ns, entry->size,
                                   entry->links,  entry->settled, entry->has_pieces};
        for (size_t i = 0; i < countof(fields); i++) {
            changes__put_number(out, fields[i]);
        }
    }
}

void manifest__get_entry(FILE *in, struct manifest_entry *entry)
{
    entry->kind = in != NULL ? (enum entry_kind)changes__get_number(in) : ENTRY_NONE;
    if (entry->kind != ENTRY_NONE && !changes__get_text(in, entry->name, sizeof entry->name)) {
        entry->kind = ENTRY_NONE;
    }
    if (entry->kind == ENTRY_FILE) {
        entry->device = changes__get_number(in);
        entry->inode = changes__get_number(in);
        entry->changed_ns = changes__get_number(in);
        entry->size = changes__get_number(in);
        entry->links = changes__get_number(in);
        entry->settled = changes__get_number(in) != 0;
        entry->has_pieces = changes__get_number(in) != 0;
    }
}

void manifest__put_piece(FILE *out, const struct manifest_piece *piece)
{
    if (out == NULL) {
        return;
    }
    changes__put_number(out, piece->length);
    if (piece->length != 0) {
        changes__put_number(out, piece->offset);
        changes__put_bytes(out, piece->hash, sizeof piece->hash);
    }
}

void manifest__get_piece(FILE *in, struct manifest_piece *piece)
{
    size_t size = 0;
    piece->length = in != NULL ? changes__get_number(in) : 0;
    if (piece->length != 0) {
        piece->offset = changes__get_number(in);
        piece->length = changes__get_bytes(in, piece->hash, sizeof piece->hash, &size) ? piece->length : 0;
    }
}

static void skip_pieces(FILE *in)
{
    struct manifest_piece piece;
    do {
        manifest__get_piece(in, &piece);
    } while (piece.length != 0);
}

void manifest__skip(FILE *in, enum entry_kind kind)
{
    struct manifest_entry entry = {.kind = kind};
    for (size_t depth = 0;; manifest__get_entry(in, &entry)) {
        if (entry.kind == ENTRY_FILE) {
            skip_pieces(in);
        } else if (entry.kind != ENTRY_NONE) {
            depth++;
        } else if (depth > 0) {
            depth--;
        }
        if (depth == 0) {
            return;
        }
    }
}
