/* Tables and decisions of evacuations. Pure; thread: any. */
#include "rules.h"
#include "proto/core/hint.h"
#include "server/model/keys/key_table.h"
#include "server/services/placement/needs.h"

#include <string.h>

static const struct {
    const char *name;
    enum evacuation_way way;
} modes[] = {
    {"migrate", EVACUATION_MIGRATE}, {"live-migrate", EVACUATION_MIGRATE}, {"stop", EVACUATION_STOP},
    {"force-stop", EVACUATION_FORCE_STOP}, {"stateful-stop", EVACUATION_STATEFUL_STOP},
};
enum { MODE_COUNT = sizeof modes / sizeof *modes };

static bool decides_itself(const char *mode)
{
    return str_empty(mode) || strcmp(mode, "auto") == 0;
}

static const char *wanted_mode(const char *mode, const struct settings *config)
{
    return decides_itself(mode) ? settings_get(config, "cluster.evacuate") : mode;
}

int evacuation_mode_check(const char *mode, bool alone, struct error *err)
{
    if (decides_itself(mode)) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < MODE_COUNT; i++) {
        if (strcmp(modes[i].name, mode) != 0) {
            continue;
        }
        if (alone && modes[i].way == EVACUATION_MIGRATE) {
            return error_invalid(err, "mode", "Can't perform \"%s\" evacuation on a single node cluster", mode);
        }
        return STATUS_OK;
    }
    return error_invalid_choice(err, "mode", "auto migrate live-migrate stop force-stop stateful-stop", "Invalid evacuation mode: \"%.64s\"", mode);
}

int restoration_mode_check(const char *mode, struct error *err)
{
    return str_empty(mode) || strcmp(mode, "skip") == 0 ? STATUS_OK : error_invalid_choice(err, "mode", "skip", "Invalid restore mode \"%.64s\"", mode);
}

enum evacuation_way evacuation_decide(const char *mode, bool alone, const struct spec *expanded, const char *remote, const char **blocking)
{
    const char *wanted = wanted_mode(mode, &expanded->config);
    enum evacuation_way way = EVACUATION_MIGRATE;
    *blocking = NULL;
    for (size_t i = 0; i < MODE_COUNT; i++) {
        way = str_eq(modes[i].name, wanted) ? modes[i].way : way;
    }
    const struct device_settings *pin = decides_itself(wanted) ? devices_find_pin(&expanded->devices, remote) : NULL;
    if (pin != NULL) {
        *blocking = pin->name;
        way = EVACUATION_STOP;
    }
    return alone && way == EVACUATION_MIGRATE ? EVACUATION_STOP : way;
}

bool evacuation_insists(const char *mode, const struct settings *config)
{
    return !decides_itself(mode) || !decides_itself(settings_get(config, "cluster.evacuate"));
}

bool evacuation_asks_stop(const char *mode, const struct settings *config)
{
    for (size_t i = 0; i < MODE_COUNT; i++) {
        if (str_eq(modes[i].name, wanted_mode(mode, config))) {
            return modes[i].way != EVACUATION_MIGRATE;
        }
    }
    return false;
}

bool evacuation_asks_live(const char *mode, const struct settings *config)
{
    return str_eq(wanted_mode(mode, config), "live-migrate");
}

bool evacuation_allows_live(const char *mode, const struct settings *config)
{
    return !str_eq(wanted_mode(mode, config), "migrate") && key_bool(&instance_keys, "migration.stateful", settings_get(config, "migration.stateful"));
}

const char *evacuation_stay_reason(const char *mode, bool alone, const struct spec *expanded, const char *blocking, struct arena *arena)
{
    if (!decides_itself(mode)) {
        return arena_printf(arena, "the action is \"%s\"", mode);
    }
    if (alone) {
        return "the cluster has no other member";
    }
    if (blocking == NULL) {
        return arena_printf(arena, "cluster.evacuate is \"%s\"", settings_get(&expanded->config, "cluster.evacuate"));
    }
    const struct settings *options = &devices_find(&expanded->devices, blocking)->options;
    if (settings_get(options, "pool") != NULL) {
        return arena_printf(arena, "its disk device \"%s\" attaches a volume of this member", blocking);
    }
    return arena_printf(arena, "its %s device \"%s\" depends on the host; cluster.evacuate=migrate moves it anyway", settings_get(options, "type"), blocking);
}

bool evacuation_ran(bool alive, enum power_state power, const struct settings *config, const char *home)
{
    return alive || (str_eq(settings_get(config, EVACUATION_ORIGIN), home) && power_should_run(power));
}

bool evacuation_starts(bool ran, enum power_state power, const struct settings *config)
{
    const char *autostart = settings_get(config, "boot.autostart");
    bool flag = false;
    if (autostart != NULL && parse_bool(autostart, &flag) == 0) {
        return ran || flag;
    }
    return ran || power_should_run(power);
}

bool healing_majority(const struct healing_member *members, size_t count, int64_t fresh_ms)
{
    size_t all = 0, heard = 0;
    for (size_t i = 0; i < count; i++) {
        all += members[i].state != MEMBER_PENDING;
        heard += members[i].state != MEMBER_PENDING && members[i].silence_ms >= 0 && members[i].silence_ms < fresh_ms;
    }
    return 2 * heard > all;
}

bool healing_due(const struct healing_member *member, int64_t threshold_ms, int64_t watched_ms)
{
    return member->state == MEMBER_CREATED && member->silence_ms >= threshold_ms && watched_ms >= threshold_ms;
}
