# The simulated members of tests/bench/plot.
add_executable(covey_bench_members "${CMAKE_CURRENT_LIST_DIR}/covey-bench-members.c")
target_link_libraries(covey_bench_members PRIVATE covey_flags covey_rpc)
