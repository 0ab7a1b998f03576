#include "server/services/instances/apply/time_limits.h"
