/* See step.h. */
#include "step.h"

#include "proto/core/core.h"
#include <stdlib.h>

enum { PATIENCE_MAX = 100 };

atomic_int host_failing_step;
int host_patience = 1;

int host__step(struct error *err)
{
    return atomic_load(&host_failing_step) > 0 && atomic_fetch_sub(&host_failing_step, 1) == 1
               ? error_set(err, STATUS_INTERNAL, "Failure injected by a test")
               : STATUS_OK;
}

void host__read_patience(void)
{
    int64_t times = 1;
    const char *text = getenv("COVEY_TEST_PATIENCE");
    if (text != NULL && parse_i64(text, 1, PATIENCE_MAX, &times) == 0) {
        host_patience = (int)times;
    }
}
