/* Factors between units of time. */
#ifndef COVEY_CORE_TIME_UNITS_H
#define COVEY_CORE_TIME_UNITS_H

#include <stdint.h>

constexpr int64_t NS_PER_US = 1000;
constexpr int64_t NS_PER_MS = 1000 * NS_PER_US;
constexpr int64_t NS_PER_S = 1000 * NS_PER_MS;

#endif
