#pragma once

#include <string>

/**
 * Runs the script on stdin, one operation per line: `put KEY VALUE`, `append KEY VALUE`, `get KEY`. For each, prints
 * the request id, the latency in milliseconds and, for a get, the value.
 */
void runClerk(const std::string& listPath);
