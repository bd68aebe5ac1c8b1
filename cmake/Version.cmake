# Writes the header OUT, which defines NL_VERSION as RELEASE+COMMIT. Runs in every build, and
# changes the file only when the commit has changed.
set(commit "$Format:%H$")  # `git archive` fills this in
if(EXISTS ${SOURCE}/.git)
    execute_process(COMMAND git rev-parse HEAD WORKING_DIRECTORY ${SOURCE}
        OUTPUT_VARIABLE commit ERROR_QUIET)
endif()
string(SUBSTRING "${commit}" 0 7 commit)
set(version ${RELEASE})
if(commit MATCHES "^[0-9a-f]+$")
    string(APPEND version "+${commit}")
endif()
file(CONFIGURE OUTPUT ${OUT} CONTENT "#define NL_VERSION \"${version}\"\n")
