# shellcheck shell=bash
# Source it to call Cargo by hand with the features and the wrapper of tests/run, so that nothing is built twice.
# shellcheck disable=SC2034
BUILD=(--workspace --features holdfast/mutants)
export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/support/rustc-wrapper
