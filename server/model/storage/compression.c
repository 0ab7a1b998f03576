/* See compression.h. Pure. */
#include "compression.h"
#include "proto/core/hint.h"
#include <ctype.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SETTING_BYTES_MAX = 255,
    THREADS_MAX = 1024,
    ZSTD_LEVEL_MAX = 19, /* without --ultra */
    ZSTD_ULTRA_LEVEL_MAX = 22,
};

enum format { GZIP = 1, BZIP2 = 2, XZ = 4, LZMA = 8, ZSTD = 16, LZ4 = 32, SQUASHFS = 64 };
enum { STREAMS = GZIP | BZIP2 | XZ | LZMA | ZSTD | LZ4 };

static const struct program {
    const char *name, *filter;
    unsigned format;
    int level_min, level_max; /* the levels that the program accepts */
    int best;                 /* the highest level of the library */
} programs[] = {
    {"none", "none", 0, 0, -1, 0},
    {"gzip", "gzip", GZIP, 1, 9, 9},
    {"pigz", "gzip", GZIP, 0, 11, 9},
    {"bzip2", "bzip2", BZIP2, 1, 9, 9},
    {"pbzip2", "bzip2", BZIP2, 1, 9, 9},
    {"lbzip2", "bzip2", BZIP2, 1, 9, 9},
    {"xz", "xz", XZ, 0, 9, 9},
    {"lzma", "lzma", LZMA, 0, 9, 9},
    {"zstd", "zstd", ZSTD, 0, ZSTD_ULTRA_LEVEL_MAX, ZSTD_LEVEL_MAX},
    {"zstdmt", "zstd", ZSTD, 0, ZSTD_ULTRA_LEVEL_MAX, ZSTD_LEVEL_MAX},
    {"pzstd", "zstd", ZSTD, 0, ZSTD_ULTRA_LEVEL_MAX, ZSTD_LEVEL_MAX},
    {"lz4", "lz4", LZ4, 1, 12, 9},
    {"squashfs", "squashfs", SQUASHFS, 0, -1, 0},
};

enum effect { NO_EFFECT, BEST, FAST, THREADS, ULTRA, LONG_WINDOW };
enum argument { NO_VALUE, VALUE, OPTIONAL_VALUE };

static const struct option {
    unsigned formats;
    char letter; /* 0: none */
    const char *name;
    enum argument argument;
    enum effect effect;
} options[] = {
    {ZSTD | LZ4, 0, "fast", OPTIONAL_VALUE, FAST},
    {STREAMS, 0, "fast", NO_VALUE, FAST},
    {STREAMS, 0, "best", NO_VALUE, BEST},
    {STREAMS, 'c', "stdout", NO_VALUE, NO_EFFECT},
    {STREAMS, 'k', "keep", NO_VALUE, NO_EFFECT},
    {STREAMS, 'v', "verbose", NO_VALUE, NO_EFFECT},
    {STREAMS & ~GZIP, 'z', "compress", NO_VALUE, NO_EFFECT},
    {STREAMS | SQUASHFS, 'f', "force", NO_VALUE, NO_EFFECT},
    {STREAMS | SQUASHFS, 'q', "quiet", NO_VALUE, NO_EFFECT},
    {GZIP | ZSTD, 'R', "rsyncable", NO_VALUE, NO_EFFECT},
    {GZIP | BZIP2 | ZSTD, 'p', "processes", VALUE, THREADS},
    {GZIP, 'n', "no-name", NO_VALUE, NO_EFFECT},
    {GZIP, 'i', "independent", NO_VALUE, NO_EFFECT},
    {GZIP | BZIP2, 'b', "blocksize", VALUE, NO_EFFECT},
    {BZIP2, 's', "small", NO_VALUE, NO_EFFECT},
    {BZIP2, 'n', NULL, VALUE, THREADS},
    {XZ | LZMA | ZSTD, 'T', "threads", VALUE, THREADS},
    {XZ | LZMA, 'e', "extreme", NO_VALUE, NO_EFFECT},
    {XZ | LZMA, 'C', "check", VALUE, NO_EFFECT},
    {XZ | LZMA, 'M', "memlimit", VALUE, NO_EFFECT},
    {XZ | LZMA, 0, "memlimit-compress", VALUE, NO_EFFECT},
    {XZ | LZMA | ZSTD, 0, "memory", VALUE, NO_EFFECT},
    {XZ, 0, "block-size", VALUE, NO_EFFECT},
    {XZ, 0, "lzma2", OPTIONAL_VALUE, NO_EFFECT},
    {ZSTD, 0, "ultra", NO_VALUE, ULTRA},
    {ZSTD, 0, "long", OPTIONAL_VALUE, LONG_WINDOW},
    {ZSTD, 0, "adapt", OPTIONAL_VALUE, NO_EFFECT},
    {ZSTD, 0, "auto-threads", VALUE, NO_EFFECT},
    {ZSTD, 0, "single-thread", NO_VALUE, NO_EFFECT},
    {ZSTD, 0, "no-progress", NO_VALUE, NO_EFFECT},
    {ZSTD, 'C', "check", NO_VALUE, NO_EFFECT},
    {ZSTD, 0, "no-check", NO_VALUE, NO_EFFECT},
    {ZSTD | LZ4, 'B', NULL, VALUE, NO_EFFECT},
    {SQUASHFS, 'b', "block-size", VALUE, NO_EFFECT},
    {SQUASHFS, 'c', "compressor", VALUE, NO_EFFECT}, /* LXD overrides it with xz, too */
    {SQUASHFS, 'j', "num-jobs", VALUE, THREADS},
    {SQUASHFS, 'e', "exportable", NO_VALUE, NO_EFFECT},
};

struct parser {
    char text[SETTING_BYTES_MAX + 1], *rest;
    const struct program *program;
    int level; /* -1: the default */
    bool ultra;
    struct compression *out;
};

/* Returns the next word without its quotes, or NULL. No option has a value with spaces. */
static char *next_word(struct parser *parser)
{
    char *word = strtok_r(parser->rest, " \t\n", &parser->rest);
    const size_t length = word != NULL ? strlen(word) : 0;
    if (length >= 2 && (word[0] == '"' || word[0] == '\'') && word[length - 1] == word[0]) {
        word[length - 1] = '\0';
        return word + 1;
    }
    return word;
}

/* Finds an option by its long `name`, or by its letter if `name` is NULL. */
static const struct option *find_option(const struct parser *parser, const char *name, char letter)
{
    for (size_t i = 0; i < countof(options); i++) {
        const struct option *option = &options[i];
        if ((option->formats & parser->program->format) != 0 &&
            (name != NULL ? str_eq(option->name, name) : option->letter == letter)) {
            return option;
        }
    }
    return NULL;
}

static int refuse_option(const struct parser *parser, const char *word, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "Compression algorithm \"%s\" has no option \"%.64s\" here",
                     parser->program->name, word);
}

/* `value` is what follows the option in the same word, or NULL. */
static int apply_option(struct parser *parser, const struct option *option, const char *word, const char *value,
                        struct error *err)
{
    int64_t threads = 0;
    value = value == NULL && option->argument == VALUE ? next_word(parser) : value;
    if (value == NULL ? option->argument == VALUE : option->argument == NO_VALUE) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Compression option \"%.64s\" takes %s value", word,
                         value == NULL ? "a" : "no");
    }
    switch (option->effect) {
    case THREADS:
        if (value == NULL || parse_i64(value, 0, THREADS_MAX, &threads) != 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Compression option \"%.64s\" takes 0 to %d threads", word,
                             THREADS_MAX);
        }
        snprintf(parser->out->threads, sizeof parser->out->threads, "%d", (int)threads);
        break;
    case BEST:
        parser->level = parser->program->best;
        break;
    case FAST:
        parser->level = (parser->program->format & (XZ | LZMA)) != 0 ? 0 : 1;
        break;
    case ULTRA:
        parser->ultra = true;
        break;
    case LONG_WINDOW:
        parser->out->long_window = true;
        break;
    case NO_EFFECT:
        break;
    }
    return STATUS_OK;
}

static int read_long_option(struct parser *parser, const char *word, struct error *err)
{
    char name[SETTING_BYTES_MAX + 1];
    const char *equals = strchr(word, '=');
    snprintf(name, sizeof name, "%.*s", (int)strcspn(word + 2, "="), word + 2);
    const struct option *option = find_option(parser, name, 0);
    if (option == NULL) {
        return refuse_option(parser, word, err);
    }
    return apply_option(parser, option, word, equals != NULL ? equals + 1 : NULL, err);
}

/* One word may hold several options: "-9e", "-qT0". */
static int read_short_options(struct parser *parser, char *word, struct error *err)
{
    const struct program *program = parser->program;
    for (char *at = word + 1; *at != '\0';) {
        if (isdigit((unsigned char)*at) && program->level_max > 0) {
            const long level = strtol(at, &at, 10);
            if (level < program->level_min || level > program->level_max) {
                return error_set(err, STATUS_INVALID_ARGUMENT,
                                 "Compression algorithm \"%s\" has no option \"%.64s\": its levels are %d to %d",
                                 program->name, word, program->level_min, program->level_max);
            }
            parser->level = (int)level;
            continue;
        }
        const struct option *option = find_option(parser, NULL, *at++);
        if (option == NULL) {
            return refuse_option(parser, word, err);
        }
        if (option->argument == VALUE) {
            return apply_option(parser, option, word, *at != '\0' ? at : NULL, err);
        }
        if (apply_option(parser, option, word, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static const struct program *find_program(const char *command)
{
    const char *slash = strrchr(command, '/');
    for (size_t i = 0; i < countof(programs); i++) {
        if (str_eq(programs[i].name, slash != NULL ? slash + 1 : command)) {
            return &programs[i];
        }
    }
    return NULL;
}

static int read_options(struct parser *parser, struct error *err)
{
    for (char *word; (word = next_word(parser)) != NULL;) {
        if (word[0] != '-' || word[1] == '\0') {
            return refuse_option(parser, word, err);
        }
        if ((word[1] == '-' ? read_long_option(parser, word, err) : read_short_options(parser, word, err)) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    const int best = parser->ultra ? ZSTD_ULTRA_LEVEL_MAX : parser->program->best;
    const bool is_default = parser->level < 0 || (parser->level == 0 && parser->program->format == ZSTD);
    if (!is_default) {
        snprintf(parser->out->level, sizeof parser->out->level, "%hhu",
                 (unsigned char)(parser->level < best ? parser->level : best));
    }
    return STATUS_OK;
}

int compression_read(const char *text, struct compression *out, struct error *err)
{
    struct parser parser = {.level = -1, .out = out};
    *out = (struct compression){.filter = "gzip"};
    if (snprintf(parser.text, sizeof parser.text, "%s", text) > SETTING_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A compression setting has at most %d bytes", SETTING_BYTES_MAX);
    }
    parser.rest = parser.text;
    const char *command = next_word(&parser);
    if (command == NULL) {
        return STATUS_OK;
    }
    parser.program = find_program(command);
    if (parser.program == NULL) {
        return error_choice(err, "none gzip bzip2 xz lzma zstd lz4 squashfs",
                            "Compression algorithm \"%.64s\" isn't currently supported", command);
    }
    out->filter = parser.program->filter;
    return read_options(&parser, err);
}

int compression_check(const char *setting, struct error *err)
{
    struct compression parsed;
    return compression_read(setting, &parsed, err);
}

json_t *compression_json(const struct compression *compression, const char *scratch)
{
    return json_pack("{s:s, s:s, s:s, s:b, s:s}", "filter", compression->filter, "level", compression->level, "threads",
                     compression->threads, "long", (int)compression->long_window, "scratch", scratch);
}
