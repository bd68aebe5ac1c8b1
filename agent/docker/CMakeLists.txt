# The decisions and formats alone, for tests and fuzzing: no socket.
nl_library(nl_docker_op
    SOURCES json_answer.c json_body.c json_login.c last.c mux.c op.c op_exec.c op_leftovers.c op_log.c
        op_pull.c op_remarks.c op_run.c op_simple.c op_stream.c resume.c
    LINK nl_base nl_docker_rules nl_proto PRIVATE_LINK nl::jansson nl::curl)

# For their tests, too.
nl_library(nl_docker_login SOURCES login.c LINK nl_docker_op nl_base)
nl_library(nl_docker_duplex SOURCES duplex.c LINK nl_base)

# A program of its own: the agent's processes load neither libcurl nor what it needs.
nl_executable(nodelink-docker SOURCES driver.c main.c proc.c
    LINK nl_docker_duplex nl_docker_login nl_docker_op nl_base nl_proto nl::curl)
nl_static_program(nodelink-docker)
install(TARGETS nodelink-docker RUNTIME COMPONENT nodelink-agent)
