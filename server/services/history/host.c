/* The host's own counters. Stacked devices such as bridges and RAID arrays would count the same bytes twice, so only
 * hardware devices are included. */
#include "history.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { WORDS_MAX = 20, PATH_BYTES_MAX = 256, KIB = 1024, SECTOR_BYTES = 512 };

struct host_usage {
    double *values;
    char uplink[PATH_BYTES_MAX]; /* the interface of the default route */
    bool has_nic;
    double uplink_received, uplink_sent;
};

typedef void line_reader(struct host_usage *usage, const char *const words[WORDS_MAX]);

/* Missing words are empty. A missing file has no lines. */
static void read_lines(const char *path, line_reader *read_line, struct host_usage *usage)
{
    FILE *file = fopen(path, "re");
    char *line = NULL;
    size_t capacity = 0;
    if (file == NULL) {
        return;
    }
    while (getline(&line, &capacity, file) > 0) {
        const char *words[WORDS_MAX];
        char *rest = line;
        for (size_t i = 0; i < WORDS_MAX; i++) {
            const char *word = strtok_r(i == 0 ? line : NULL, " \t\n:", &rest);
            words[i] = word != NULL ? word : "";
        }
        read_line(usage, words);
    }
    free(line);
    fclose(file);
}

static double number(const char *word)
{
    return (double)strtoull(word, NULL, 10);
}

static bool is_hardware(const char *class, const char *name)
{
    char path[PATH_BYTES_MAX];
    snprintf(path, sizeof path, "/sys/%s/%.64s/device", class, name);
    return access(path, F_OK) == 0;
}

static void read_cpu(struct host_usage *usage, const char *const words[WORDS_MAX])
{
    enum { USER = 1, NICE, SYSTEM, IDLE, IOWAIT, IRQ, SOFTIRQ };
    if (str_eq(words[0], "cpu")) {
        usage->values[QUANTITY_CPU] = (number(words[USER]) + number(words[NICE]) + number(words[SYSTEM]) +
                                       number(words[IRQ]) + number(words[SOFTIRQ])) /
                                      (double)sysconf(_SC_CLK_TCK);
    }
}

static void read_memory(struct host_usage *usage, const char *const words[WORDS_MAX])
{
    const int sign = (int)str_eq(words[0], "MemTotal") - (int)str_eq(words[0], "MemAvailable");
    usage->values[QUANTITY_MEMORY] += sign * number(words[1]) * KIB;
}

static void read_disk(struct host_usage *usage, const char *const words[WORDS_MAX])
{
    enum { NAME = 2, SECTORS_READ = 5, SECTORS_WRITTEN = 9 };
    if (is_hardware("block", words[NAME])) {
        usage->values[QUANTITY_DISK_READ] += number(words[SECTORS_READ]) * SECTOR_BYTES;
        usage->values[QUANTITY_DISK_WRITTEN] += number(words[SECTORS_WRITTEN]) * SECTOR_BYTES;
    }
}

static void read_route(struct host_usage *usage, const char *const words[WORDS_MAX])
{
    enum { DESTINATION = 1 };
    if (usage->uplink[0] == '\0' && str_eq(words[DESTINATION], "00000000")) {
        snprintf(usage->uplink, sizeof usage->uplink, "%s", words[0]);
    }
}

static void read_interface(struct host_usage *usage, const char *const words[WORDS_MAX])
{
    enum { RECEIVED = 1, SENT = 9 };
    if (is_hardware("class/net", words[0])) {
        usage->has_nic = true;
        usage->values[QUANTITY_RECEIVED] += number(words[RECEIVED]);
        usage->values[QUANTITY_SENT] += number(words[SENT]);
    } else if (str_eq(words[0], usage->uplink)) {
        usage->uplink_received = number(words[RECEIVED]);
        usage->uplink_sent = number(words[SENT]);
    }
}

void history__measure_host(const char *state_directory, double values[QUANTITIES])
{
    struct host_usage usage = {.values = values};
    struct statvfs space;
    read_lines("/proc/stat", read_cpu, &usage);
    read_lines("/proc/meminfo", read_memory, &usage);
    read_lines("/proc/diskstats", read_disk, &usage);
    read_lines("/proc/net/route", read_route, &usage);
    read_lines("/proc/net/dev", read_interface, &usage);
    if (!usage.has_nic) { /* the member runs in a container */
        values[QUANTITY_RECEIVED] = usage.uplink_received;
        values[QUANTITY_SENT] = usage.uplink_sent;
    }
    if (statvfs(state_directory, &space) == 0) {
        values[QUANTITY_DISK_SPACE] = (double)(space.f_blocks - space.f_bfree) * (double)space.f_frsize;
    }
}
