/* What the drivers' mirrors share; see mirrors.h. */
#include "mirrors.h"

#include <sys/stat.h>

int mirror_find_disks(const char *source, struct mirror_source *out, struct error *err)
{
    struct stat found[MIRROR_DISKS];
    if (mirror_source_parse(source, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < MIRROR_DISKS; i++) {
        if (stat(out->disks[i], &found[i]) != 0 || !S_ISBLK(found[i].st_mode)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Source \"%.200s\" isn't a block device", out->disks[i]);
        }
    }
    if (found[0].st_rdev == found[1].st_rdev) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "A mirror needs two different disks, but \"%.200s\" and \"%.200s\" are the same",
                         out->disks[0], out->disks[1]);
    }
    return STATUS_OK;
}
