"""Optuna: one study that several workers share through its journal in Redis."""

import faulthandler
import sys
import threading
import uuid

import optuna
from optuna.storages import JournalStorage
from optuna.storages.journal import JournalRedisBackend

NAME = uuid.uuid4().hex


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def storage():
    return JournalStorage(JournalRedisBackend(f"redis://{sys.argv[1]}/{sys.argv[2]}"))


def objective(trial):
    x = trial.suggest_float("x", -10, 10)
    trial.set_user_attr("seen", True)
    for step in range(3):
        trial.report(x * x + step, step)
    if trial.number == 5:
        raise optuna.TrialPruned
    return x * x


def work():
    optuna.load_study(study_name=NAME, storage=storage()).optimize(objective, n_trials=10)


faulthandler.dump_traceback_later(50, exit=True)
optuna.logging.set_verbosity(optuna.logging.WARNING)
study = optuna.create_study(study_name=NAME, storage=storage(), direction="minimize")
workers = [threading.Thread(target=work, daemon=True) for _ in range(3)]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
again = optuna.load_study(study_name=NAME, storage=storage())
expect([trial.number for trial in again.trials], list(range(30)))
expect(
    [trial.state.name for trial in again.trials], ["COMPLETE"] * 5 + ["PRUNED"] + ["COMPLETE"] * 24
)
expect(again.best_value, min(trial.value for trial in again.trials if trial.number != 5))
expect(
    all(len(trial.intermediate_values) == 3 and trial.user_attrs["seen"] for trial in again.trials),
    True,
)
optuna.delete_study(study_name=NAME, storage=storage())
expect(NAME in optuna.get_all_study_names(storage()), False)
