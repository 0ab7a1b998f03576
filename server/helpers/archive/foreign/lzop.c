/* See lzop.h. The instructions of LZO1X are described in Linux's Documentation/staging/lzo.rst. */
#include "lzop.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <zlib.h>

/* ---- LZO1X. liblzo2 is under the GPL, so covey-archive could not link it and stay under Apache 2.0. ---- */

enum {
    AFTER_LONG_LITERALS = 4, /* the state after four or more literals */
    FIRST_LITERALS_BIAS = 17,
    NEAR_DISTANCE = 2048,
    FAR_DISTANCE = 16384, /* exactly this distance ends the block */
};

struct decoder {
    const uint8_t *in;
    uint8_t *out;
    size_t in_bytes, out_bytes;
    size_t consumed, produced;
    size_t state; /* the number of literals that the last instruction has copied, up to AFTER_LONG_LITERALS */
    bool failed;  /* later steps stay within the buffers, so one check for each instruction is enough */
};

struct match {
    size_t length, distance;
    size_t literals; /* follow it */
    bool ends;
};

static size_t next_byte(struct decoder *decoder)
{
    if (decoder->consumed == decoder->in_bytes) {
        decoder->failed = true;
        return 1;
    }
    return decoder->in[decoder->consumed++];
}

/* A field of 0 means that the length is greater than `mask`, and continues in the next bytes. */
static size_t next_length(struct decoder *decoder, size_t instruction, size_t mask)
{
    if ((instruction & mask) != 0) {
        return instruction & mask;
    }
    size_t length = mask, byte = 0;
    while ((byte = next_byte(decoder)) == 0 && length <= decoder->out_bytes) {
        length += UINT8_MAX;
    }
    return length + byte;
}

static void copy_literals(struct decoder *decoder, size_t count)
{
    if (count > decoder->in_bytes - decoder->consumed || count > decoder->out_bytes - decoder->produced) {
        decoder->failed = true;
        return;
    }
    memcpy(decoder->out + decoder->produced, decoder->in + decoder->consumed, count);
    decoder->consumed += count;
    decoder->produced += count;
    decoder->state = count < AFTER_LONG_LITERALS ? count : AFTER_LONG_LITERALS;
}

static struct match next_match(struct decoder *decoder, size_t instruction)
{
    if (instruction < 16) {
        const bool is_long = decoder->state == AFTER_LONG_LITERALS;
        const size_t distance = (next_byte(decoder) << 2) + (instruction >> 2) + 1;
        return (struct match){is_long ? 3 : 2, distance + (is_long ? NEAR_DISTANCE : 0), instruction & 3, false};
    }
    if (instruction >= 64) {
        const size_t distance = (next_byte(decoder) << 3) + (instruction >> 2 & 7) + 1;
        return (struct match){(instruction >> 5) + 1, distance, instruction & 3, false};
    }
    const bool is_far = instruction < 32;
    const size_t length = next_length(decoder, instruction, is_far ? 7 : 31) + 2;
    const size_t low = next_byte(decoder);
    const size_t word = next_byte(decoder) << 8 | low;
    const size_t distance = (word >> 2) + (is_far ? FAR_DISTANCE + ((instruction & 8) << 11) : 1);
    return (struct match){length, distance, word & 3, is_far && distance == FAR_DISTANCE};
}

/* A match may overlap its own output, and then repeats it. */
static void copy_match(struct decoder *decoder, const struct match *match)
{
    if (match->distance > decoder->produced || match->length > decoder->out_bytes - decoder->produced) {
        decoder->failed = true;
        return;
    }
    uint8_t *to = decoder->out + decoder->produced;
    const uint8_t *from = to - match->distance;
    for (size_t done = 0; done < match->length;) {
        const size_t known = match->distance + done, left = match->length - done;
        const size_t count = known < left ? known : left;
        memcpy(to + done, from, count);
        done += count;
    }
    decoder->produced += match->length;
    copy_literals(decoder, match->literals);
}

bool lzop__decode(const uint8_t *in, size_t in_bytes, uint8_t *out, size_t out_bytes)
{
    struct decoder decoder = {.in = in, .in_bytes = in_bytes, .out_bytes = out_bytes};
    decoder.out = out;
    if (in_bytes > 0 && in[0] > FIRST_LITERALS_BIAS) {
        copy_literals(&decoder, next_byte(&decoder) - FIRST_LITERALS_BIAS);
    }
    while (!decoder.failed) {
        const size_t instruction = next_byte(&decoder);
        if (instruction < 16 && decoder.state == 0) {
            copy_literals(&decoder, next_length(&decoder, instruction, 15) + 3);
            continue;
        }
        const struct match match = next_match(&decoder, instruction);
        if (match.ends) {
            return !decoder.failed && decoder.consumed == in_bytes && decoder.produced == out_bytes;
        }
        copy_match(&decoder, &match);
    }
    return false;
}

/* ---- the file ---- */

enum {
    HAS_ADLER = 0x1, /* the flags of the header: which checksums of the content and of the stored bytes a block has */
    HAS_STORED_ADLER = 0x2,
    HAS_CRC = 0x100,
    HAS_STORED_CRC = 0x200,
    HEADER_HAS_CRC = 0x1000,
    UNSUPPORTED_FLAGS = 0x40 | 0x400 | 0x800, /* an extra field, several parts, a filter */

    MAGIC_BYTES = sizeof LZOP_MAGIC - 1,
    VERSION_MIN = 0x0940, /* of 1997 */
    METHOD_AT = 6,        /* offsets in the header, after the magic */
    FLAGS_AT = 8,
    NAME_LENGTH_AT = 24,
    METHOD_MAX = 3, /* the variants of LZO1X begin at 1 */
    WORD_BYTES = 4,
    BLOCK_BYTES_MAX = 64 << 20, /* as in lzop, which writes 256 KiB */
};
#define TRUNCATED "the lzop stream is truncated"

struct lzop {
    struct file_range file;
    uint64_t at;
    bool within; /* a file may have several streams */
    uint64_t flags;
    uint8_t *stored, *content;
    size_t capacity;
    const char *why; /* set if the file is damaged */
};

static bool has_magic(const struct file_range *file, uint64_t at)
{
    char magic[MAGIC_BYTES];
    return file_range__read(file, at, magic, sizeof magic) && memcmp(magic, LZOP_MAGIC, sizeof magic) == 0;
}

struct lzop *lzop__open(const struct file_range *range)
{
    if (!has_magic(range, 0)) {
        return NULL;
    }
    struct lzop *lzop = xcalloc(1, sizeof *lzop);
    lzop->file = *range;
    return lzop;
}

void lzop__close(struct lzop *lzop)
{
    if (lzop != NULL) {
        free(lzop->stored);
        free(lzop->content);
        free(lzop);
    }
}

static bool read_bytes(struct lzop *lzop, void *out, size_t bytes)
{
    if (!file_range__read(&lzop->file, lzop->at, out, bytes)) {
        lzop->why = TRUNCATED;
        return false;
    }
    lzop->at += bytes;
    return true;
}

/* Returns 0 at the end of the file. */
static uint64_t read_word(struct lzop *lzop)
{
    uint8_t word[WORD_BYTES];
    return read_bytes(lzop, word, sizeof word) ? number__big(word, sizeof word) : 0;
}

static uint64_t checksum(bool is_crc, const uint8_t *data, size_t bytes)
{
    return is_crc ? crc32(0, data, (uInt)bytes) : adler32(1, data, (uInt)bytes);
}

static void read_header(struct lzop *lzop)
{
    uint8_t header[NAME_LENGTH_AT + 1 + UINT8_MAX];
    if (!has_magic(&lzop->file, lzop->at)) {
        lzop->why = "other data follows the lzop stream";
        return;
    }
    lzop->at += MAGIC_BYTES;
    if (!read_bytes(lzop, header, NAME_LENGTH_AT + 1) ||
        !read_bytes(lzop, header + NAME_LENGTH_AT + 1, header[NAME_LENGTH_AT])) {
        return;
    }
    lzop->flags = number__big(header + FLAGS_AT, WORD_BYTES);
    lzop->within = true;
    const size_t bytes = NAME_LENGTH_AT + 1U + header[NAME_LENGTH_AT];
    if (number__big(header, 2) < VERSION_MIN || header[METHOD_AT] == 0 || header[METHOD_AT] > METHOD_MAX ||
        (lzop->flags & UNSUPPORTED_FLAGS) != 0) {
        lzop->why = "the lzop stream uses an unsupported option";
    } else if (read_word(lzop) != checksum((lzop->flags & HEADER_HAS_CRC) != 0, header, bytes)) {
        lzop->why = "the header of the lzop stream has a wrong checksum";
    }
}

static void reserve(struct lzop *lzop, size_t bytes)
{
    if (bytes > lzop->capacity) {
        lzop->stored = xrealloc(lzop->stored, bytes);
        lzop->content = xrealloc(lzop->content, bytes);
        lzop->capacity = bytes;
    }
}

/* Reads a block that has so many bytes of content. One that did not shrink is stored as it is. */
static void read_block(struct lzop *lzop, size_t bytes)
{
    const size_t stored = read_word(lzop);
    const bool has_adler = (lzop->flags & HAS_ADLER) != 0, has_crc = (lzop->flags & HAS_CRC) != 0;
    const uint64_t adler = has_adler ? read_word(lzop) : 0;
    const uint64_t crc = has_crc ? read_word(lzop) : 0;
    if (lzop->why != NULL) {
        return;
    }
    if (bytes > BLOCK_BYTES_MAX || stored > bytes) {
        lzop->why = "a block of the lzop stream has an invalid size";
        return;
    }
    if (stored < bytes) { /* the checksums of the content cover these bytes too */
        lzop->at += (uint64_t)WORD_BYTES * __builtin_popcountll(lzop->flags & (HAS_STORED_ADLER | HAS_STORED_CRC));
    }
    reserve(lzop, bytes);
    if (!read_bytes(lzop, stored < bytes ? lzop->stored : lzop->content, stored)) {
        return;
    }
    if (stored < bytes && !lzop__decode(lzop->stored, stored, lzop->content, bytes)) {
        lzop->why = "a block of the lzop stream is invalid";
    } else if ((has_adler && adler != checksum(false, lzop->content, bytes)) ||
               (has_crc && crc != checksum(true, lzop->content, bytes))) {
        lzop->why = "a block of the lzop stream has a wrong checksum";
    }
}

la_ssize_t lzop__read(struct archive *archive, void *ud, const void **block)
{
    struct lzop *lzop = ud;
    size_t bytes = 0;
    while (bytes == 0 && lzop->why == NULL && (lzop->within || lzop->at < (uint64_t)lzop->file.length)) {
        if (!lzop->within) {
            read_header(lzop);
            continue;
        }
        bytes = read_word(lzop);
        lzop->within = bytes > 0;
        if (bytes > 0) {
            read_block(lzop, bytes);
        }
    }
    if (lzop->why != NULL) {
        archive_set_error(archive, EILSEQ, "%s", lzop->why);
        return ARCHIVE_FATAL;
    }
    *block = lzop->content;
    return (la_ssize_t)bytes;
}
