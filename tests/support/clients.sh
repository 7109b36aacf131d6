# shellcheck shell=bash
# Sourced by what runs the tests of clients, from the top folder: installs them.

# install_clients FOLDER REQUIREMENTS
install_clients() (
    venv=$1 wanted=$2
    # Parts that run side by side share a folder.
    mkdir -p "$venv" && exec 9>"$venv/lock" && flock 9
    [ -e "$venv/installed" ] && cmp -s "$wanted" "$venv/installed" && return 0
    printf '\n== installing the clients into %s\n' "$venv"
    "${PYTHON:-python3}" -m venv "$venv" &&
        "$venv/bin/pip" install -q --no-compile --disable-pip-version-check -r "$wanted" &&
        cp "$wanted" "$venv/installed"
)

# s3fs pins a botocore of its own.
install_all_clients() {
    install_clients target/venv tests/clients/requirements.txt &&
        install_clients target/venv-s3fs tests/clients/requirements-s3fs.txt
}
