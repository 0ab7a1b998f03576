/* Strings and bytes, which may hold any bytes but are usually UTF-8. Substrings share the bytes of their source, so
 * strings are not null-terminated. */
#include "core.h"
#include <stdcountof.h>
#include <stdio.h>

struct text *text__new(struct starlark *run, const char *at, size_t len)
{
    /* Null-terminated for starlark_parameter_name(); nothing else relies on that. */
    struct text *text = run__allocate(run, sizeof(*text) + len + 1);
    if (len > 0) {
        memcpy(text + 1, at, len);
    }
    ((char *)(text + 1))[len] = '\0';
    *text = (struct text){.at = (const char *)(text + 1), .len = len};
    return text;
}

struct text *text__part(struct starlark *run, const struct text *of, size_t from, size_t to)
{
    struct text *text = run__allocate(run, sizeof(*text));
    *text = (struct text){.at = of->at + from, .len = to > from ? to - from : 0};
    return text;
}

/* The result of an earlier join has spare capacity, so a string that grows in a loop is copied only when that is used
 * up. */
struct text *text__join(struct starlark *run, const struct text *a, const struct text *b)
{
    size_t len = a->len + b->len;
    struct room *room = a->room;
    struct text *text = run__allocate(run, sizeof(*text));
    if (room == NULL || a->at + a->len != room->at + room->used || room->size - room->used < b->len) {
        run__spend(run, len / 64);
        size_t size = room != NULL ? len * 2 : len + 8;
        struct room *made = run__allocate(run, sizeof(*made) + size);
        made->size = size;
        made->used = a->len;
        if (a->len > 0) {
            memcpy(made->at, a->at, a->len);
        }
        *text = (struct text){.at = made->at};
        room = made;
    } else {
        *text = (struct text){.at = a->at};
    }
    if (b->len > 0) {
        memcpy(room->at + room->used, b->at, b->len);
    }
    room->used += b->len;
    text->room = room;
    text->len = len;
    return text;
}

int text__compare(const struct text *a, const struct text *b)
{
    size_t len = a->len < b->len ? a->len : b->len;
    int order = len > 0 ? memcmp(a->at, b->at, len) : 0;
    return order != 0 ? order : (a->len > b->len) - (a->len < b->len);
}

uint32_t text__hash(struct text *text)
{
    if (text->hash != 0) {
        return text->hash;
    }
    uint64_t hash = 0x9e3779b97f4a7c15u ^ text->len;
    const char *at = text->at;
    size_t left = text->len;
    while (left > 0) {
        uint64_t word = 0;
        size_t len = left < 8 ? left : 8;
        memcpy(&word, at, len);
        hash = (hash ^ word) * 0xff51afd7ed558ccdu;
        hash ^= hash >> 32;
        at += len;
        left -= len;
    }
    text->hash = (uint32_t)hash | 1;
    return text->hash;
}

int64_t text__find(struct starlark *run, const struct text *in, const struct text *what, size_t from, size_t to)
{
    if (from > to || what->len > to - from) {
        return -1;
    }
    if (what->len == 0) {
        return (int64_t)from;
    }
    const char *at = in->at + from, *end = in->at + to;
    run__spend(run, (size_t)(end - at) / 64);
    const char *found = memmem(at, (size_t)(end - at), what->at, what->len);
    return found != NULL ? found - in->at : -1;
}

int64_t text__find_last(struct starlark *run, const struct text *in, const struct text *what, size_t from, size_t to)
{
    if (from > to || what->len > to - from) {
        return -1;
    }
    for (size_t at = to - what->len;; at--) {
        if (memcmp(in->at + at, what->at, what->len) == 0) {
            return (int64_t)at;
        }
        if (at == from) {
            return -1;
        }
        if (at % 16 == 0) {
            run__spend(run, 1 + what->len / 64);
        }
    }
}

uint32_t text__character(const char *at, const char *end, size_t *len)
{
    const unsigned char *bytes = (const unsigned char *)at;
    size_t left = (size_t)(end - at);
    size_t want = bytes[0] < 0x80 ? 1 : bytes[0] >= 0xc2 && bytes[0] < 0xe0 ? 2 : bytes[0] < 0xf0 ? 3 : 4;
    *len = 1;
    if (want == 1) {
        return bytes[0];
    }
    if (bytes[0] < 0xc2 || bytes[0] > 0xf4 || left < want) {
        return 0xfffd;
    }
    uint32_t character = bytes[0] & (0xffu >> (want + 1));
    for (size_t i = 1; i < want; i++) {
        if ((bytes[i] & 0xc0) != 0x80) {
            return 0xfffd;
        }
        character = character << 6 | (bytes[i] & 0x3f);
    }
    static const uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
    if (character < least[want] || character > 0x10ffff || (character >= 0xd800 && character < 0xe000)) {
        return 0xfffd;
    }
    *len = want;
    return character;
}

size_t text__encode(uint32_t character, char out[4])
{
    if (character < 0x80) {
        out[0] = (char)character;
        return 1;
    }
    size_t len = character < 0x800 ? 2 : character < 0x10000 ? 3 : 4;
    for (size_t i = len - 1; i > 0; i--) {
        out[i] = (char)(0x80 | (character & 0x3f));
        character >>= 6;
    }
    out[0] = (char)(character | (0xf00u >> len & 0xff));
    return len;
}

void write__bytes(struct writer *writer, const char *at, size_t len)
{
    if (len > writer->size - writer->len) {
        size_t size = writer->len + len < 64 ? 64 : (writer->len + len) * 2;
        char *block = run__block(writer->run, size);
        if (writer->len > 0) {
            memcpy(block, writer->at, writer->len);
        }
        run__release(writer->run, writer->at, writer->size);
        writer->at = block;
        writer->size = size;
    }
    if (len > 0) {
        memcpy(writer->at + writer->len, at, len);
    }
    writer->len += len;
    run__spend(writer->run, 1 + len / 64);
}

void write__character(struct writer *writer, uint32_t character)
{
    char bytes[4];
    write__bytes(writer, bytes, text__encode(character, bytes));
}

void write__format(struct writer *writer, const char *format, ...)
{
    char line[512];
    va_list arguments;
    va_start(arguments, format);
    int len = vsnprintf(line, sizeof(line), format, arguments);
    va_end(arguments);
    write__bytes(writer, line, len < (int)sizeof(line) ? (size_t)len : sizeof(line) - 1);
}

/* The string takes over the writer's bytes. */
struct text *write__done(struct writer *writer)
{
    struct text *text = run__allocate(writer->run, sizeof(*text));
    *text = (struct text){.at = writer->len > 0 ? writer->at : "", .len = writer->len};
    return text;
}

/* False for characters without a glyph: controls, separators, format characters and private use. */
static bool is_printable(uint32_t c)
{
    static const struct {
        uint32_t from, to;
    } hidden[] = {
        {0x7f, 0xa0},     {0xad, 0xad},     {0x600, 0x605},   {0x61c, 0x61c},   {0x6dd, 0x6dd},     {0x70f, 0x70f},
        {0x1680, 0x1680}, {0x180e, 0x180e}, {0x2000, 0x200f}, {0x2028, 0x202f}, {0x205f, 0x206f},   {0x3000, 0x3000},
        {0xe000, 0xf8ff}, {0xfeff, 0xfeff}, {0xfff0, 0xfffb}, {0xfffe, 0xffff}, {0xe0000, 0xe00ff}, {0xe01f0, 0x10ffff},
    };
    for (size_t i = 0; i < countof(hidden); i++) {
        if (c >= hidden[i].from && c <= hidden[i].to) {
            return false;
        }
    }
    return c >= 0x20;
}

void write__quoted(struct writer *writer, const struct text *text, bool bytes)
{
    static const char letters[] = "abtnvfr"; /* for the codes from 7 */
    write__bytes(writer, bytes ? "b\"" : "\"", bytes ? 2 : 1);
    const char *end = text->at + text->len;
    for (const char *at = text->at; at < end;) {
        size_t len;
        uint32_t character = text__character(at, end, &len);
        if (character == '"' || character == '\\') {
            write__format(writer, "\\%c", (char)character);
        } else if (character >= 7 && character <= 13) {
            write__format(writer, "\\%c", letters[character - 7]);
        } else if (character == 0xfffd && len == 1) {
            write__format(writer, "\\x%02x", (unsigned char)*at);
        } else if (is_printable(character)) {
            write__bytes(writer, at, len);
        } else if (character < 0x80) {
            write__format(writer, "\\x%02x", character);
        } else {
            write__format(writer, character < 0x10000 ? "\\u%04x" : "\\U%08x", character);
        }
        at += len;
    }
    write__bytes(writer, "\"", 1);
}
