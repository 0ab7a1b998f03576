/* See drive_sectors.h. */
#include "drive_sectors.h"

#include "proto/core/core.h"
#include <endian.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#define GPT_SIGNATURE "EFI PART"

enum { MBR_FIRST_START = 454, MBR_FIRST_COUNT = 458, MBR_SIGNATURE = 510, USUAL_START_BYTES = 1 << 20 };

static int64_t read_number(const unsigned char *at)
{
    uint32_t number = 0;
    memcpy(&number, at, sizeof number);
    return le32toh(number);
}

static bool has_gpt(const unsigned char *head, size_t sector_bytes)
{
    return memcmp(head + sector_bytes, GPT_SIGNATURE, strlen(GPT_SIGNATURE)) == 0;
}

/* An MBR does not name its unit, but partitioning tools begin at 1 MiB. */
static bool has_large_mbr(const unsigned char *head, int64_t disk_bytes)
{
    const int64_t start = read_number(head + MBR_FIRST_START) * SECTOR_LARGE_BYTES;
    return memcmp(head + MBR_SIGNATURE, "\x55\xaa", 2) == 0 && start == USUAL_START_BYTES &&
           start + read_number(head + MBR_FIRST_COUNT) * SECTOR_LARGE_BYTES <= disk_bytes;
}

/* Other contents may be from a guest that saw small sectors, as under version 0.2, LXD and Incus. */
bool drive_sectors__choose_large(const unsigned char *head, int64_t disk_bytes, bool had_large)
{
    const bool is_blank = head[0] == 0 && memcmp(head, head + 1, SECTOR_HEAD_BYTES - 1) == 0;
    return !has_gpt(head, SECTOR_SMALL_BYTES) &&
           (had_large || is_blank || has_gpt(head, SECTOR_LARGE_BYTES) || has_large_mbr(head, disk_bytes));
}

bool drive_sectors__detect_large(int fd, bool had_large)
{
    struct stat st;
    int sector_bytes = 0;
    if (fstat(fd, &st) < 0 || !S_ISBLK(st.st_mode) || ioctl(fd, BLKSSZGET, &sector_bytes) < 0 ||
        sector_bytes != SECTOR_LARGE_BYTES) {
        return false;
    }
    unsigned char *head = xmalloc(SECTOR_HEAD_BYTES);
    const bool large = pread(fd, head, SECTOR_HEAD_BYTES, 0) == SECTOR_HEAD_BYTES
                           ? drive_sectors__choose_large(head, lseek(fd, 0, SEEK_END), had_large)
                           : had_large;
    free(head);
    return large;
}
