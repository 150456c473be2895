"""Opens or creates a node's database; refuses one that is corrupt, or another node's."""

import re
import secrets
import shutil
from pathlib import Path
from typing import Final

from rocksdict import BlockBasedOptions, Cache, DBRecoveryMode, Options, Rdict, WriteBatch

from kv_app.core.membership import FORMAT, HardState, Role
from kv_app.errors import StorageError
from kv_app.storage import wal_check
from kv_app.storage.database import Storage
from kv_app.storage.folders import make_private_folder, sync_folder
from kv_app.storage.records import META, damaged, decode_meta, failing, in_one_line, is_damage

FOLDER: Final = "store"
MIB: Final = 1 << 20
WRITE_BUFFER_BYTES: Final = 16 * MIB
MAX_WAL_BYTES: Final = 64 * MIB
BLOCK_CACHE_BYTES: Final = 8 * MIB
MAX_OPEN_FILES: Final = 256
BACKGROUND_JOBS: Final = 2
KEPT_ENGINE_LOGS: Final = 2
# Above this size RocksDB begins a new manifest, which the node reads at every start.
MAX_MANIFEST_BYTES: Final = MIB
# The names of all files that RocksDB creates. The node deletes no others.
_ENGINE_FILE: Final = re.compile(
    r"CURRENT|IDENTITY|LOCK|LOG(\.old\.[0-9]+)?|(MANIFEST|OPTIONS)-[0-9]+(\.dbtmp)?"
    r"|[0-9]+\.(log|sst|dbtmp)|rocksdict-config\.json"
)


def open_storage(data_dir: Path, node_id: str, role: Role) -> Storage:
    """Opens a node's database, or creates it.

    Args:
        data_dir: Created if it is missing.
        node_id: The node's name; the database of another node is refused.
        role: The role of a new node; an existing database has the node's role.

    Raises:
        StorageError: The database is in use, is corrupt, has another format, or belongs to another
            node. The message says which, and what to do.
    """
    folder = data_dir / FOLDER
    try:
        if not folder.exists():
            _create(data_dir, HardState(node_id, role, incarnation=secrets.token_hex(8)))
        storage = _open(folder)
    except OSError as error:
        raise StorageError(f"DATA_DIR={data_dir} cannot be used: {error}.") from error
    if storage.hard_state.node_id != node_id:
        owner = storage.hard_state.node_id
        storage.close()
        raise StorageError(
            f"DATA_DIR={data_dir} contains the data of node {owner!r}. Start the node with "
            f"NODE_ID={owner}, or choose another DATA_DIR."
        )
    storage.begin()
    return storage


def _create(data_dir: Path, hard_state: HardState) -> None:
    """Creates a database under another name, then renames it.

    After a crash in between, the next start therefore does not open an incomplete database.
    """
    make_private_folder(data_dir)
    unfinished = data_dir / f"{FOLDER}.new"
    _remove_unfinished(unfinished)
    make_private_folder(unfinished)
    with failing("write"):
        database = Rdict(str(unfinished), _options(DBRecoveryMode.absolute_consistency(), new=True))
    storage = Storage(database, _new_batch, hard_state)
    storage.save(hard_state)
    storage.close()
    unfinished.rename(data_dir / FOLDER)
    sync_folder(data_dir)


def _remove_unfinished(folder: Path) -> None:
    """Removes an unfinished database that a killed node has left.

    Raises:
        StorageError: The folder has other files.
    """
    if not folder.exists():
        return
    if not all(_ENGINE_FILE.fullmatch(path.name) for path in folder.iterdir()):
        raise StorageError(
            f"{folder} cannot be used, because it contains files that were not created by a node. "
            "Move it, or choose another DATA_DIR. Nothing was changed."
        )
    shutil.rmtree(folder, ignore_errors=True)


def _open(folder: Path) -> Storage:
    """Opens an existing database; truncates a torn write, and refuses corrupt data."""
    database, notice = _open_database(folder)
    try:
        with failing("read"):
            record = database.get(META)
            hard_state = decode_meta(record) if record is not None else None
    except StorageError:
        database.close()
        raise
    if hard_state is None or hard_state.format != FORMAT:
        contents = "no node metadata" if hard_state is None else f"format {hard_state.format}"
        database.close()
        raise StorageError(
            f"{folder} has {contents}, but this version reads format {FORMAT}. Use the version "
            "that wrote the data, or choose another DATA_DIR."
        )
    return Storage(database, _new_batch, hard_state, notice)


def _new_batch() -> WriteBatch:
    return WriteBatch(raw_mode=True)


def _open_database(folder: Path) -> tuple[Rdict, str]:
    """Opens the files; returns the database, and a notice of what was repaired."""
    # Checked first, because RocksDB changes files in the folder even if it then fails to open.
    if wal_check.manifest_of(folder) is None:
        raise StorageError(
            f"{folder} cannot be opened, because its CURRENT file does not point to a manifest. "
            "The folder is corrupt, or was not created by a node. Restore its files, or choose "
            "another DATA_DIR. Nothing was changed."
        )
    if (damage := wal_check.find_damage(folder)) is not None:
        raise damaged(damage)
    notices: list[str] = []
    while True:
        try:
            return _open_strictly(folder), "; ".join(notices)
        except Exception as error:  # noqa: BLE001  rocksdict raises plain Exception
            torn = _torn_end(folder, error)
        torn.cut()  # the manifest and the log may each have one
        notices.append(
            f"Removed an incomplete {torn.size_bytes}-byte write from the end of {torn.path}."
        )


def _torn_end(folder: Path, error: Exception) -> wal_check.TornEnd:
    """Returns the torn write that prevented RocksDB from opening.

    Raises:
        StorageError: It did not open for another reason.
    """
    if "LOCK:" in str(error):  # as in ".../store/LOCK: Resource temporarily unavailable"
        raise StorageError(
            f"{folder} is in use by another process. Stop that process, or choose another DATA_DIR."
        ) from error
    if not is_damage(error):
        raise StorageError(
            f"{folder} cannot be opened ({in_one_line(error)}). Check the disk, or choose another "
            "DATA_DIR. Nothing was changed."
        ) from error
    torn = wal_check.find_torn_end(folder)
    if torn is None:
        raise damaged(in_one_line(error)) from error
    return torn


def _open_strictly(folder: Path) -> Rdict:
    """Opens a database only if it is intact: RocksDB's other modes drop intact records."""
    return Rdict(str(folder), _options(DBRecoveryMode.absolute_consistency()))


def _options(recovery: DBRecoveryMode, *, new: bool = False) -> Options:
    """Returns RocksDB's options: small buffers, because the node answers reads from memory."""
    tables = BlockBasedOptions()
    tables.set_block_cache(Cache(BLOCK_CACHE_BYTES))
    options = Options(raw_mode=True)
    options.create_if_missing(new)
    options.set_wal_recovery_mode(recovery)
    options.set_block_based_table_factory(tables)
    options.set_write_buffer_size(WRITE_BUFFER_BYTES)
    options.set_max_total_wal_size(MAX_WAL_BYTES)
    options.set_max_open_files(MAX_OPEN_FILES)
    options.set_max_background_jobs(BACKGROUND_JOBS)
    options.set_keep_log_file_num(KEPT_ENGINE_LOGS)
    options.set_max_manifest_file_size(MAX_MANIFEST_BYTES)
    options.set_max_log_file_size(MIB)
    options.set_disable_auto_compactions(True)  # until ``Storage.begin``
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    return options
