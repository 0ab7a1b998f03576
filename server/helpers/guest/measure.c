/* The services `state` and `metrics`, from the guest's /proc. */
#include "agent.h"
#include "server/helpers/common/interfaces.h"
#include <ctype.h>
#include <dirent.h>
#include <inttypes.h>
#include <mntent.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statfs.h>
#include <unistd.h>

enum { KIB = 1024, SECTOR_BYTES = 512, NS_PER_SECOND = 1000 * 1000 * 1000 };

/* Returns the rows that `parse` appends for the lines of a file. */
static json_t *read_table(const char *path, void (*parse)(const char *line, json_t *rows))
{
    json_t *rows = json_array();
    FILE *file = fopen(path, "re");
    char *line = NULL;
    for (size_t size = 0; file != NULL && getline(&line, &size, file) > 0;) {
        parse(line, rows);
    }
    if (file != NULL) {
        fclose(file);
    }
    free(line);
    return rows;
}

/* Reads up to `count` numbers, and returns how many there were. */
static size_t parse_numbers(const char *text, json_int_t *numbers, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        char *end = NULL;
        numbers[i] = strtoll(text, &end, 10);
        if (end == text) {
            return i;
        }
        text = end;
    }
    return count;
}

/* "MemTotal:  1024 kB" */
static void parse_memory(const char *line, json_t *rows)
{
    const char *colon = strchr(line, ':');
    json_int_t kib = 0;
    if (colon != NULL && strstr(colon, " kB") != NULL && parse_numbers(colon + 1, &kib, 1) == 1 &&
        kib < INT64_MAX / KIB) {
        json_array_append_new(rows, json_pack("[s%, I]", line, (size_t)(colon - line), kib * KIB));
    }
}

/* "cpu0 4 0 3 …", in clock ticks */
static void parse_cpu(const char *line, json_t *rows)
{
    static const char *const modes[] = {"user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal"};
    json_int_t ticks[countof(modes)];
    if (!str_prefix(line, "cpu") || !isdigit((unsigned char)line[strlen("cpu")])) {
        return;
    }
    const char *number = line + strlen("cpu");
    const size_t length = strcspn(number, " "), count = parse_numbers(number + length, ticks, countof(ticks));
    for (size_t i = 0; i < count; i++) {
        const json_int_t ns = ticks[i] * (NS_PER_SECOND / sysconf(_SC_CLK_TCK));
        json_array_append_new(rows, json_pack("[s%, s, I]", number, length, modes[i], ns));
    }
}

/* "8 0 sda reads merged sectors ms writes merged sectors …" */
static void parse_disk(const char *line, json_t *rows)
{
    enum { READS, READ_SECTORS = 2, WRITES = 4, WRITTEN_SECTORS = 6, COLUMNS };
    const char *name = line + strspn(line, " 0123456789");
    const size_t length = strcspn(name, " ");
    json_int_t columns[COLUMNS];
    if (parse_numbers(name + length, columns, COLUMNS) == COLUMNS && columns[READS] + columns[WRITES] > 0) {
        json_array_append_new(rows,
                              json_pack("[s%, I, I, I, I]", name, length, columns[READ_SECTORS] * SECTOR_BYTES,
                                        columns[READS], columns[WRITTEN_SECTORS] * SECTOR_BYTES, columns[WRITES]));
    }
}

/* "eth0: bytes packets errs drop fifo frame compressed multicast bytes packets errs drop …" */
static void parse_interface(const char *line, json_t *rows)
{
    enum { SENT = 8, COLUMNS = 12 };
    const char *name = line + strspn(line, " "), *colon = strrchr(line, ':');
    json_int_t columns[COLUMNS];
    if (colon != NULL && parse_numbers(colon + 1, columns, COLUMNS) == COLUMNS) {
        const json_int_t *in = columns, *out = columns + SENT;
        json_array_append_new(rows, json_pack("[s%, I, I, I, I, I, I, I, I]", name, (size_t)(colon - name), in[0],
                                              in[1], in[2], in[3], out[0], out[1], out[2], out[3]));
    }
}

/* Only local disks and shares: a network file system could block, and a read-only image is always full. */
static bool is_measured(const struct mntent *mount)
{
    return (str_prefix(mount->mnt_fsname, "/dev/") || str_eq(mount->mnt_type, "virtiofs") ||
            str_eq(mount->mnt_type, "zfs")) &&
           !str_eq(mount->mnt_type, "squashfs") && !str_eq(mount->mnt_type, "iso9660");
}

static json_t *read_file_systems(void)
{
    json_t *rows = json_array();
    FILE *mounts = setmntent("/proc/mounts", "re");
    for (const struct mntent *mount = NULL; mounts != NULL && (mount = getmntent(mounts)) != NULL;) {
        struct statfs size;
        if (is_measured(mount) && statfs(mount->mnt_dir, &size) == 0) {
            const json_int_t block = size.f_frsize;
            json_array_append_new(rows, json_pack("[s, s, s, I, I, I]", mount->mnt_fsname, mount->mnt_type,
                                                  mount->mnt_dir, (json_int_t)size.f_bavail * block,
                                                  (json_int_t)size.f_bfree * block, (json_int_t)size.f_blocks * block));
        }
    }
    if (mounts != NULL) {
        endmntent(mounts);
    }
    return rows;
}

/* As in LXD, kernel threads do not count. They have no program. */
static json_int_t count_processes(void)
{
    json_int_t count = 0;
    DIR *directory = opendir("/proc");
    for (const struct dirent *entry = NULL; directory != NULL && (entry = readdir(directory)) != NULL;) {
        char path[sizeof entry->d_name + sizeof "/exe"], target[1];
        snprintf(path, sizeof path, "%s/exe", entry->d_name);
        count += isdigit((unsigned char)path[0]) && readlinkat(dirfd(directory), path, target, sizeof target) > 0;
    }
    if (directory != NULL) {
        closedir(directory);
    }
    return count;
}

static json_int_t memory_value(const json_t *rows, const char *name)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        if (str_eq(json_string_value(json_array_get(row, 0)), name)) {
            return json_integer_value(json_array_get(row, 1));
        }
    }
    return 0;
}

int measure__state(const struct agent_call *call, json_t *answer, struct error *err)
{
    json_t *memory = read_table("/proc/meminfo", parse_memory), *network = json_object();
    json_object_update_new(answer, json_pack("{s:I, s:I, s:I, s:o}", "processes", count_processes(), "memory",
                                             memory_value(memory, "MemTotal") - memory_value(memory, "MemFree"), "swap",
                                             memory_value(memory, "SwapTotal") - memory_value(memory, "SwapFree"),
                                             "network", network));
    json_decref(memory);
    return interfaces_read(network, err);
}

int measure__metrics(const struct agent_call *call, json_t *answer, struct error *err)
{
    json_t *memory = read_table("/proc/meminfo", parse_memory);
    json_array_append_new(
        memory, json_pack("[s, I]", "SwapUsed", memory_value(memory, "SwapTotal") - memory_value(memory, "SwapFree")));
    json_object_set_new(answer, "memory", memory);
    json_object_set_new(answer, "cpu", read_table("/proc/stat", parse_cpu));
    json_object_set_new(answer, "disk", read_table("/proc/diskstats", parse_disk));
    json_object_set_new(answer, "network", read_table("/proc/net/dev", parse_interface));
    json_object_set_new(answer, "filesystem", read_file_systems());
    json_object_set_new(answer, "processes", json_pack("[[I]]", count_processes()));
    return STATUS_OK;
}
