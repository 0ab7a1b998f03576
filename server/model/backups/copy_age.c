/* See copy_age.h. */
#include "copy_age.h"

#include "proto/core/time_units.h"

enum { TOLERANCE_S = 5 * 60 };

bool copy_is_future(int64_t copy_ns, int64_t now_ns)
{
    return (copy_ns - now_ns) / NS_PER_S > TOLERANCE_S;
}

int64_t copy_age_s(int64_t copy_ns, int64_t created_ns, int64_t now_ns)
{
    int64_t since_ns = copy_ns;
    if (copy_is_future(copy_ns, now_ns)) {
        since_ns = created_ns < now_ns ? created_ns : 0;
    }
    return since_ns < now_ns ? (now_ns - since_ns) / NS_PER_S : 0;
}
