/* See mirror_marks.h. The file has a baseline, a space, and the snapshot's ID. */
#include "mirror_marks.h"

#include "proto/core/cleanup.h"
#include "proto/core/passing.h"
#include "server/model/instances/id_ranges.h"
#include "volume_scan.h"
#include <string.h>

#define MIRROR_MARK VOLUME_MARKS "mirror-of"

enum { MARK_BYTES_MAX = 512, TICK_POLL_US = 1000, TICK_POLLS_MAX = 50 };

/* Nothing has the volume's files open, so they need not settle. The clock only has to pass their times. */
void mirror_marks__write(const char *folder, const char *snapshot)
{
    struct timespec written = {0};
    char baseline[UNCHANGED_TEXT_SIZE];
    struct error why = ERROR_INIT;
    clock_gettime(CLOCK_REALTIME, &written);
    for (int i = 0; i < TICK_POLLS_MAX && unchanged_now_ns() <= unchanged_time_ns(written); i++) {
        usleep(TICK_POLL_US);
    }
    unchanged_format(unchanged_baseline_of_volume(folder), baseline);
    AUTO(free_memory) char *path = xasprintf("%s/" MIRROR_MARK, folder);
    AUTO(free_memory) char *text = xasprintf("%s %s", baseline, snapshot);
    if (file_write_passing(path, text, strlen(text), 0600, &why) != STATUS_OK) {
        log_warn("volume.mirror", "path=%s text=\"%s\"", folder, why.text);
    }
}

char *mirror_marks__read(const char *path)
{
    AUTO(free_memory) char *mark = xasprintf("%s/" MIRROR_MARK, path);
    AUTO(buf_free) struct buf text = {0};
    char *space = file_read(mark, MARK_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0
                      ? strchr(text.data, ' ')
                      : NULL;
    if (space == NULL) {
        return NULL;
    }
    *space = '\0';
    const struct unchanged_baseline written = unchanged_parse(text.data);
    return unchanged_continues(written, unchanged_baseline_of_volume(path)) && volume_scan__predates(path, written)
               ? xstrdup(space + 1)
               : NULL;
}
