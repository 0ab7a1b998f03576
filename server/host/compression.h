/* How a file is compressed, as users write it: "gzip", "gzip -9", "xz -T0", "zstd -19", "none". Pure rules, for controllers too. */
#ifndef COVEY_SERVER_HOST_COMPRESSION_H
#define COVEY_SERVER_HOST_COMPRESSION_H

#include "proto/core/core.h"

struct compression {
    const char *filter;         /* static: none, gzip, bzip2, xz, lzma, zstd */
    char level[4], threads[12]; /* "" = the usual ones */
};

/* "" means gzip. INVALID_ARGUMENT names what is not known. */
int compression_read(const char *text, struct compression *out, struct error *err);
/* Validates a configuration value or a request's setting: whatever it accepts can be used. */
int compression_check(const char *setting, struct error *err);

/* In front of what MakeBackupRequest.compression says: volumes are streams of their pool's driver. A member of a version that has no such backups refuses the
 * text as a whole. */
#define BACKUP_AS_STREAMS "streams "

#endif
