/* See disk_states.h. */
#include "disk_states.h"

static const char *const names[] = {
    [DEVICE_OK] = "ok",         [DEVICE_UNCHECKED] = "unchecked", [DEVICE_REBUILDING] = "rebuilding",
    [DEVICE_FAULTY] = "faulty", [DEVICE_FAILED] = "failed",       [DEVICE_MISSING] = "missing"};

const char *device_state_name(enum device_state state)
{
    return names[state];
}

enum device_state device_state_of_name(const char *name)
{
    for (enum device_state state = DEVICE_OK; state <= DEVICE_MISSING; state++) {
        if (str_eq(names[state], name)) {
            return state;
        }
    }
    return DEVICE_FAULTY;
}
