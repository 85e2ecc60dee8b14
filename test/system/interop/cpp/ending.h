#pragma once

#include <string>

// The stand-in exits wherever the original does, and prints the reason to stderr so that tests can distinguish an
// emulated fatal error from a real crash.

/** Emulates a failed assertion in the original: exit code 1. */
[[noreturn]] void endByRule(const std::string& rule);

/** Emulates an uncaught exception in the original: SIGABRT. */
[[noreturn]] void abortByRule(const std::string& rule);

/** Prints the reason before SIGPIPE terminates the process. */
void announceSigpipe();
