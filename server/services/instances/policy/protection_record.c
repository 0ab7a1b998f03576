/* See protection_record.h. */
#include "protection_record.h"

#include <string.h>

const char *protection_record_without_cluster(const char *record, struct arena *arena)
{
    struct buf kept = {0};
    char *rest = str_empty(record) ? NULL : arena_strdup(arena, record);
    for (const char *entry; (entry = strsep(&rest, ";")) != NULL;) {
        if (!str_prefix(entry, "cluster.")) {
            buf_printf(&kept, "%s%s", kept.len > 0 ? ";" : "", entry);
        }
    }
    const char *text = kept.len > 0 ? arena_strdup(arena, kept.data) : NULL;
    buf_free(&kept);
    return text;
}
