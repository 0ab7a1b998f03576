/* The options are those of the programs of the same names, as far as they say how well and with how many threads. */
#include "compression.h"
#include <stdio.h>
#include <string.h>

static const struct filter {
    const char *name, *filter;
    int level_min, level_max;
    bool threads;
} filters[] = {{"none", "none", 0, -1, false},  {"gzip", "gzip", 1, 9, false}, {"pigz", "gzip", 1, 9, false},
               {"bzip2", "bzip2", 1, 9, false}, {"xz", "xz", 0, 9, true},      {"lzma", "lzma", 0, 9, false},
               {"zstd", "zstd", 1, 19, true}};

static int read_option(const struct filter *filter, const char *option, struct compression *out, struct error *err)
{
    int64_t number = -1;
    const char *threads = str_prefix(option, "--threads=") ? option + strlen("--threads=")
                          : str_prefix(option, "-T")       ? option + strlen("-T")
                                                           : NULL;
    if (threads != NULL && filter->threads && parse_i64(threads, 0, 1024, &number) == 0) {
        snprintf(out->threads, sizeof out->threads, "%d", (int)number);
        return STATUS_OK;
    }
    if (str_eq(option, "--rsyncable") && str_eq(filter->filter, "gzip")) {
        return STATUS_OK; /* a hint for who copies the file later: it is as good without */
    }
    if (str_eq(option, "--best")) {
        number = filter->level_max;
    } else if (str_eq(option, "--fast")) {
        number = filter->level_min;
    } else if (option[0] != '-' || parse_i64(option + 1, filter->level_min, filter->level_max, &number) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Compression algorithm \"%s\" has no option \"%.64s\" here%s",
                         filter->name, option,
                         filter->threads         ? ": a level (-9) and threads (-T0) can be said"
                         : filter->level_max > 0 ? ": only a level (-9) can be said"
                                                 : "");
    }
    snprintf(out->level, sizeof out->level, "%d", (int)number);
    return STATUS_OK;
}

int compression_read(const char *text, struct compression *out, struct error *err)
{
    char word[65];
    const struct filter *filter = NULL;
    *out = (struct compression){.filter = "gzip"};
    for (const char *at = text + strspn(text, " "); *at != '\0'; at += strspn(at, " ")) {
        size_t len = strcspn(at, " ");
        snprintf(word, sizeof word, "%.*s", (int)(len < sizeof word ? len : sizeof word - 1), at);
        at += len;
        for (size_t i = 0; filter == NULL && i < sizeof filters / sizeof *filters; i++) {
            if (strcmp(filters[i].name, word) == 0) {
                filter = &filters[i];
                out->filter = filter->filter;
                word[0] = '\0';
            }
        }
        if (filter == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Compression algorithm \"%s\" isn't currently supported",
                             word);
        }
        if (word[0] != '\0' && read_option(filter, word, out, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int compression_check(const char *setting, struct error *err)
{
    struct compression parsed;
    return compression_read(setting, &parsed, err);
}
