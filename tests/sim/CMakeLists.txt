# covey-sim: deterministic simulation of Raft on libraft's pure core.
add_executable(covey-sim ${CMAKE_CURRENT_LIST_DIR}/raft_sim.c)
target_link_libraries(covey-sim PRIVATE covey_flags covey_core covey_libraft)
add_dependencies(unit_tests covey-sim)
add_test(NAME sim/raft COMMAND covey-sim --seeds 200)
set_tests_properties(sim/raft PROPERTIES TIMEOUT 120)
set_property(TEST sim/raft APPEND PROPERTY LABELS sim)
