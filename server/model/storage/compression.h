/* Compression settings. As in LXD, a setting is the command line of a compression program: "gzip -9", "xz -T0",
 * "zstd -3 --long", "squashfs", "none". covey compresses with a library and never runs that command. The level, the
 * number of threads and zstd's --long are applied as far as the library supports them; other options that only tune the
 * program are accepted and have no effect. For controllers too. */
#ifndef COVEY_SERVER_MODEL_COMPRESSION_H
#define COVEY_SERVER_MODEL_COMPRESSION_H

#include "proto/core/core.h"
#include <jansson.h>

struct compression {
    const char *filter;         /* static: none, gzip, bzip2, xz, lzma, zstd, lz4, squashfs */
    char level[4], threads[12]; /* "" means the default */
    bool long_window;
};

/* "" means gzip. INVALID_ARGUMENT names the unknown program or option. */
int compression_read(const char *text, struct compression *out, struct error *err);
/* Validates a configuration value or a request's setting: whatever it accepts can be used. */
int compression_check(const char *setting, struct error *err);
/* Returns the settings for the helper's compressor, which may keep a temporary file in the directory `scratch`. The
 * caller releases the result. */
json_t *compression_json(const struct compression *compression, const char *scratch);

/* A prefix of MakeBackupRequest.compression that asks for volumes as streams of their pool's driver. A member whose
 * version lacks such backups refuses the whole text. */
#define BACKUP_AS_STREAMS "streams "

#endif
