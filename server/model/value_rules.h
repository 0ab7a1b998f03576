/* What values a check takes, in words: refusals end with "it must be …". Pure. */
#ifndef COVEY_SERVER_HOST_VALUE_RULES_H
#define COVEY_SERVER_HOST_VALUE_RULES_H

#include <stdbool.h>
#include <stddef.h>

struct value_rule {
    bool (*check)(const char *value);
    const char *wanted;
};

static inline const char *value_wanted(const struct value_rule *rules, size_t count, bool (*check)(const char *value))
{
    for (size_t i = 0; i < count; i++) {
        if (rules[i].check == check) {
            return rules[i].wanted;
        }
    }
    return "a shorter text in one line";
}

#endif
