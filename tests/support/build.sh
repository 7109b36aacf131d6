# shellcheck shell=bash
# Sourced by what runs tests: the one selection of packages and features that all of them build, so
# that nothing is built twice. The mutants are in it, and off unless HOLDFAST_MUTANT names one.
# shellcheck disable=SC2034
BUILD=(--workspace --features holdfast/mutants)
export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/support/rustc-wrapper
