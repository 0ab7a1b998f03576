/* The hash FNV-1a. Some results are stored, or are compared between members, so they must never change. */
#ifndef COVEY_CORE_FNV_H
#define COVEY_CORE_FNV_H

#include <stddef.h>
#include <stdint.h>

constexpr uint32_t FNV32_BASIS = 2166136261U;
constexpr uint32_t FNV32_PRIME = 16777619U;
constexpr uint64_t FNV64_BASIS = 0xcbf29ce484222325U;
constexpr uint64_t FNV64_PRIME = 0x100000001b3U;

/* Both continue `hash`, which is the basis for the first bytes. */
static inline uint32_t fnv32(uint32_t hash, const char *bytes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        hash = (hash ^ (unsigned char)bytes[i]) * FNV32_PRIME;
    }
    return hash;
}

static inline uint64_t fnv64(uint64_t hash, const char *bytes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        hash = (hash ^ (unsigned char)bytes[i]) * FNV64_PRIME;
    }
    return hash;
}

#endif
