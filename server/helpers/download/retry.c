/* See retry.h. */
#include "retry.h"

#include <sys/param.h>

bool retry_status_is_transient(int64_t http_status)
{
    const bool is_permanent = http_status == 501 || http_status == 505 || http_status == 507; /* the last: no space */
    return http_status == 408 || http_status == 429 || (http_status / 100 == 5 && !is_permanent);
}

int64_t retry_next_pause_ms(struct retry *retry, int64_t now_ms, int64_t retry_after_s, uint32_t random)
{
    const int64_t left_ms = retry->until_ms - now_ms;
    if (left_ms <= 0 || retry_after_s > left_ms / 1000) {
        return RETRY_NEVER;
    }
    retry->pause_ms = MIN(MAX(2 * retry->pause_ms, RETRY_PAUSE_MS_MIN), RETRY_PAUSE_MS_MAX);
    const int64_t pause_ms = retry->pause_ms - random % (retry->pause_ms / 4);
    return MAX(MIN(pause_ms, left_ms), MAX(retry_after_s, 0) * 1000);
}
